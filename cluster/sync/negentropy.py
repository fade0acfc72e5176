"""Find the records that only one of two nodes has, with the Negentropy Protocol V1.

The nodes compare fingerprints (hashes) of ranges of records. If two fingerprints differ, the range is divided
further, until it is small enough to list its ids. So the cost depends on the number of differences, not on
the number of records.
"""

import hashlib
from typing import NamedTuple

from cluster.protocol.items import Items
from cluster.sync import negentropy_wire as wire
from cluster.sync.negentropy_wire import Mode, NegentropyError, RangeWriter


class Cut(NamedTuple):
    """How to search a range of records in which two nodes differ.

    Attributes:
        buckets: into how many parts to divide a long range.
        id_list_items_max: a range with fewer records than this is not divided. Its ids are listed.
    """

    # With more parts, an exchange needs fewer messages but more bytes.
    buckets: int
    id_list_items_max: int


REFERENCE = Cut(16, 32)
"""The settings with which the reference implementation of Negentropy splits ranges of records."""

FINE = Cut(8, 8)
"""The settings with which Dayfly splits ranges of records when two nodes compare them."""
# To find 1,000 missing ids among 10^6, an exchange takes 0.7 MB, compared with 1.2 MB for `REFERENCE`
# (measured). To find one missing id, 4 ids are listed instead of 15.

NEWEST_ITEMS = 16
"""How many of our newest records to list by id when a comparison of records begins."""
# Our choice: the ids take 512 bytes, and records that went missing a moment ago are found after one answer.

NEWEST_GROWTH = 4
"""The first message of a comparison splits our records into ranges. Going back in time, each range is this
many times larger than the one before."""
# Our choice: a million records then need only nine ranges. But if an old record is missing, a long range must
# be searched for it.

FRAME_BYTES_MIN = 4096
"""The smallest allowed limit for the length of a Negentropy message, in bytes."""
# A message must have space for one divided range, which takes about 1.1 KiB. The value comes from the
# reference implementation.

FRAME_RESERVE_BYTES = 200
"""How many bytes of a Negentropy message to reserve for its last part, a hash of the remaining records."""
# The end takes at most 150 bytes. The value comes from the reference implementation.

RANGES_MAX = 1024
"""How many ranges of one Negentropy message to compare with our records at once. The rest is compared
later."""
# Our choice: each range takes 5 to 20 µs with 10^6 records, and a message of 8 KiB could hold 2,700 ranges.
# Messages of a correct node hold at most 862.


def fingerprint(items: Items, begin: int, end: int) -> bytes:
    """Return a hash over the ids of the records at the sorted positions `begin` to `end - 1`. Two nodes
    compare such hashes to find out whether they have the same records."""
    # Source: Negentropy Protocol V1. If a peer could choose ids freely, it could make a different set with
    # the same fingerprint. But ids are SHA-256 digests, which each node computes itself.
    total = items.sum_ids(begin, end).to_bytes(32, "little")
    return hashlib.sha256(total + wire.encode_varint(end - begin)).digest()[: wire.FINGERPRINT_PAYLOAD_BYTES]


FINGERPRINT_OF_NOTHING = hashlib.sha256(bytes(33)).digest()[: wire.FINGERPRINT_PAYLOAD_BYTES]
"""The fingerprint (hash) of a range that contains no records."""


class Step(NamedTuple):
    """The result of one step in a comparison of records.

    Attributes:
        message: the next message to send, or None if all differences are found.
        have: the sort keys (time stamp + hash, 40 bytes) of records that only this node has.
        need: the hashes (32 bytes) of records that only the peer has.
        beyond: the time after which the peer has many records and we have none, or None. Copying those
            records is faster than comparing them.
    """

    message: bytes | None
    have: list[bytes]
    # If `have` reached its limit, we may have some of these too.
    need: list[bytes]
    beyond: bytes | None = None


# Only the node that starts the comparison learns the result. Neither node keeps any state between two
# messages, so the records may change meanwhile.
class Negentropy:
    """Compare our records with those of a peer: make and answer the messages of the Negentropy protocol.

    Args:
        items: the sort keys (time stamp + hash) of our records. They must not change during a call.
        frame_bytes_max: the longest message to make, in bytes, or 0 for no limit.
        cut: how to search a range in which the records of both nodes differ.

    Raises:
        ValueError: `frame_bytes_max` is too small.
    """

    def __init__(self, items: Items, frame_bytes_max: int = 0, cut: Cut = REFERENCE) -> None:
        if 0 != frame_bytes_max < FRAME_BYTES_MIN:
            raise ValueError(f"frame_bytes_max is {frame_bytes_max}; use 0 or at least {FRAME_BYTES_MIN}")
        self._items = items
        self._cut = cut
        self._space = frame_bytes_max - FRAME_RESERVE_BYTES if frame_bytes_max else None

    def initiate(self, newest_first: bool = False) -> bytes:
        """Return the first message with which two nodes start to compare their records.

        Args:
            newest_first: whether to list the ids of the newest records. This saves messages if most
                differences are recent.
        """
        out = RangeWriter()
        if newest_first:
            self._divide_newest(out)
        else:
            self._divide(out, 0, len(self._items), wire.INFINITY)
        return out.message()

    def probe(self) -> bytes:
        """Return a very short first message (20 bytes) to start a comparison with a peer that probably has
        the same records."""
        out = RangeWriter()
        # If the peer does have the same records, its answer has 1 byte. Otherwise the comparison needs one
        # more message than with `initiate`.
        self._state_rest(out, 0)
        return out.message()

    def respond(self, message: bytes) -> bytes:
        """Return the answer to a message of a peer that compares its records with ours.

        Raises:
            NegentropyError: the message is malformed.
        """
        if wire.read_version(message) != wire.NEGENTROPY_VERSION:
            # The protocol requires this answer to another version.
            return bytes((wire.NEGENTROPY_VERSION,))
        return self._answer(message, None).message()

    def reconcile(self, message: bytes, have_max: int | None = None) -> Step:
        """Process a peer's answer while we compare our records with its records.

        Return the differences found in this answer, and the next message to send.

        Args:
            have_max: return at most this many of the records that the peer lacks. None means no limit.

        Raises:
            NegentropyError: the message is malformed, or has another protocol version.
        """
        version = wire.read_version(message)
        if version != wire.NEGENTROPY_VERSION:
            raise NegentropyError(
                f"the peer uses version 0x{version:02x} of the Negentropy protocol, and this node 0x61; "
                "upgrade the older node"
            )
        # Without a limit, a peer could claim to have no records, and we would have to return all of ours.
        difference = _Difference(len(self._items) if have_max is None else have_max)
        out = self._answer(message, difference)
        next_message = out.message() if out.says_something else None
        return Step(next_message, difference.have, list(difference.need), difference.beyond)

    def _answer(self, message: bytes, difference: "_Difference | None") -> RangeWriter:
        """Compare what a peer says about its records with our own records, and return the next message."""
        # If we started the comparison, `difference` collects the result. Otherwise it is None.
        out = RangeWriter()
        lower = 0
        for count, theirs in enumerate(wire.read_ranges(message)):
            if count == RANGES_MAX:
                self._state_rest(out, lower)
                break
            upper = self._items.rank(theirs.upper)
            mark = out.mark()
            if theirs.mode is Mode.FINGERPRINT and theirs.payload != fingerprint(self._items, lower, upper):
                if difference is not None:
                    difference.note_unequal(out.end, theirs, nothing_here=lower == upper)
                self._divide(out, lower, upper, theirs.upper)
                if self._is_full(out):
                    out.rewind(mark)
                    # As in the reference implementation, the fingerprint of the rest does not cover the keys
                    # of this range. So the peer sees a difference. The exception is a peer without keys in
                    # this range: it could see no difference, so then the range is covered.
                    self._state_rest(out, lower if theirs.payload == FINGERPRINT_OF_NOTHING else upper)
                    break
            elif theirs.mode is Mode.ID_LIST and difference is None:
                upper = self._list(out, lower, upper, theirs.upper)
                if self._is_full(out):
                    self._state_rest(out, upper)
                    break
            else:
                if theirs.mode is Mode.ID_LIST and difference is not None:
                    difference.note(theirs, self._items, lower, upper)
                out.skip(theirs.upper)
            lower = upper
        return out

    def _is_full(self, out: RangeWriter) -> bool:
        return self._space is not None and len(out) > self._space

    def _list(self, out: RangeWriter, lower: int, upper: int, bound: bytes) -> int:
        """Write as many ids of our records into the message as fit, starting at position `lower` in the
        sorted list of records. Return the position after the last one written."""
        if self._space is not None:
            # At least one, even if it exceeds the limit, so that each message makes progress.
            fitting = (self._space - len(out)) // 32 + 1
            if fitting < upper - lower:
                *keys, beyond = self._items.keys(lower, lower + fitting + 1)
                out.id_list(beyond, keys)
                return lower + fitting
        out.id_list(bound, self._items.keys(lower, upper))
        return upper

    def _divide(self, out: RangeWriter, lower: int, upper: int, bound: bytes) -> None:
        """Write what the peer needs to find the differences in a range of records. For a short range these
        are the ids of our records. A long range is divided into parts, with a fingerprint (hash) of each."""
        if upper - lower < self._cut.id_list_items_max:
            out.id_list(bound, self._items.keys(lower, upper))
            return
        size, longer = divmod(upper - lower, self._cut.buckets)  # the first `longer` parts have one key more
        for bucket in range(self._cut.buckets):
            end = lower + size + (bucket < longer)
            self._state(out, lower, end, bound if end == upper else self._bound_at(end))
            lower = end

    def _divide_newest(self, out: RangeWriter) -> None:
        """Write the first message of a comparison: fingerprints (hashes) of our older records, and the ids of
        our newest ones."""
        cuts: list[int] = []
        begin, size = len(self._items), NEWEST_ITEMS
        while begin > size:
            begin -= size
            cuts.append(begin)
            size *= NEWEST_GROWTH
        lower = 0
        for cut in reversed(cuts):
            self._state(out, lower, cut, self._bound_at(cut))
            lower = cut
        newest = self._items.keys(lower, len(self._items))
        if newest:
            out.id_list((int.from_bytes(newest[-1][:8], "big") + 1).to_bytes(8, "big"), newest)
        # This says that we have no newer records.
        out.fingerprint(wire.INFINITY, FINGERPRINT_OF_NOTHING)

    def _state_rest(self, out: RangeWriter, lower: int) -> None:
        """End the message with a single fingerprint (hash) of all our records from position `lower` to the
        end of the sorted list of records."""
        if out.end != wire.INFINITY:
            self._state(out, lower, len(self._items), wire.INFINITY)

    def _state(self, out: RangeWriter, lower: int, upper: int, bound: bytes) -> None:
        out.fingerprint(bound, fingerprint(self._items, lower, upper))

    def _bound_at(self, rank: int) -> bytes:
        """Return the shortest boundary between the record at sorted position `rank` and the one before."""
        before, after = self._items.keys(rank - 1, rank + 1)
        return wire.separating_bound(before, after)


class _Difference:
    """Collect the records that only one of two nodes has, as far as one answer of the peer shows."""

    def __init__(self, have_max: int) -> None:
        self.have: list[bytes] = []
        self.need: dict[bytes, None] = {}
        self.beyond: bytes | None = None
        self._have_max = have_max
        self._nothing: tuple[bytes, bytes] | None = None  # the last span in which we have no keys

    def note_unequal(self, lower: bytes, theirs: wire.Range, *, nothing_here: bool) -> None:
        """Remember that the records of the two nodes differ in a range.

        Args:
            lower: where the range begins.
            nothing_here: whether this node has no records in the range.
        """
        if not nothing_here:
            self._nothing = None
            return
        if self._nothing is not None and self._nothing[1] == lower:
            lower = self._nothing[0]
        self._nothing = lower, theirs.upper
        # This is the newest range, and we have nothing in it: copy the peer's records without a comparison.
        if theirs.upper == wire.INFINITY:
            self.beyond = lower

    def note(self, theirs: wire.Range, items: Items, lower: int, upper: int) -> None:
        """Compare the ids that the peer lists for a range with ours. Our records in this range are at the
        positions `lower` to `upper - 1`."""
        their_ids = dict.fromkeys(theirs.ids)
        space = self._have_max - len(self.have)
        ours = items.keys(lower, min(upper, lower + space + len(their_ids)))
        our_ids = {key[8:] for key in ours}
        self.have += [key for key in ours if key[8:] not in their_ids][:space]
        self.need.update((id, None) for id in their_ids if id not in our_ids)
