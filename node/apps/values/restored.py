"""The histories with which `Values` begins: those of the records that the store holds at the start."""

from collections.abc import Mapping

from node.admission import is_hidden
from node.apps.values.history import History, outlasting
from storage import StoreReader
from validator import Record
from validator.series import ending_of, has_series, name_of, rank_of

# The store looks up all the records that are asked for, even if a slice then reads only a few from the disk.
_LOAD_RECORDS = 128

# By name. No history is empty.
Members = dict[str, History]


class RestoredValues:
    """A `RestoreListener` that indexes the values while the journal loads, so that no row is read twice.

    Attributes:
        deletes: the records with `ends: delete`.
        outlasting: by name, the latest value that expires after its successor. A crash may have cost its
            floor, and earlier releases store none.
    """

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        self.values: Members = {}
        self.deletes: Members = {}
        self.outlasting: dict[str, Record] = {}

    def add(self, records: Mapping[int, Record]) -> None:
        for seq, record in records.items():
            if not record.label or (members := members_for(record, self.values, self.deletes)) is None:
                continue
            name = name_of(record)
            history = self.values.get(name)
            for other in (history.last_ordinary, history.tied) if history else ():
                if older := outlasting(record, other):
                    self.outlasting[name] = max(older, self.outlasting.get(name, older), key=rank_of)
            if name not in members:
                members[name] = History()
            members[name].add(seq, record)

    def discard(self, record: Record) -> None:
        members = members_for(record, self.values, self.deletes)
        if members is not None:
            name = name_of(record)
            members[name].discard(rank_of(record))
            if not members[name]:
                del members[name]


def read_values(reader: StoreReader) -> RestoredValues:
    """Index the values of a store that was opened without the listener. Raises StoreUnreadable."""
    restored = RestoredValues()
    seq = 0
    # Asking for time 0 also yields the expired records that the sweep has not removed. The index needs
    # them, because a clock that is set back revives them.
    while arrived := reader.candidates(seq, 0, _LOAD_RECORDS, kinds=("series",)):
        restored.add(dict(arrived))
        seq, _ = arrived[-1]
    return restored


def members_for(record: Record, values: Members, deletes: Members) -> Members | None:
    """Return the table in which a record is indexed, or None if it is in neither."""
    if not has_series(record) or is_hidden(record):
        return None
    ending = ending_of(record)
    if ending == "clear":
        return None
    return deletes if ending == "delete" else values
