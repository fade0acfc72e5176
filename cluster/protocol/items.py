"""Define how the cluster asks the node's store which records it holds.

The *key* of a record is its time stamp followed by its digest (a hash). So sorted keys are in order of time.
If a record expires earlier than usual, the time in its key is earlier by the same amount.
"""

from typing import Protocol


class Items(Protocol):
    """The sort keys of all records from a span of time, in order. A record's sort key is its time stamp
    followed by its hash. Two nodes use these keys to compare their records."""

    def __len__(self) -> int:
        """Return how many records this span of time contains."""
        ...

    def rank(self, key: bytes) -> int:
        """Return how many records have a sort key (time stamp + hash) smaller than `key`. `key` itself need
        not belong to a record."""
        ...

    def keys(self, begin: int, end: int) -> list[bytes]:
        """Return the sort keys (time stamp + hash) of the records at the positions `begin` to `end - 1`."""
        ...

    # Each digest is a little-endian number, and the sum is taken modulo 2^256.
    def sum_ids(self, begin: int, end: int) -> int:
        """Add up the digests (hashes) of the records at the sorted positions `begin` to `end - 1`. Two nodes
        compare such sums to find out whether they have the same records."""
        ...


class Holdings(Protocol):
    """Tell which records a node holds, without reading their texts."""

    def __len__(self) -> int:
        """Return how many records the node holds."""
        ...

    def has(self, digest: bytes) -> bool:
        """Return whether the node holds the record with this digest (hash)."""
        ...

    @property
    def has_labels(self) -> bool:
        """Whether the node holds a record that has attributes or that deletes another record. Older releases
        of Dayfly do not understand such records."""
        ...

    def window(self, lower_ms: int, upper_ms: int) -> Items:
        """Return the records' sort keys (time + hash) with `lower_ms` <= time < `upper_ms`. The caller must
        not use the result after a record was added or removed."""
        ...
