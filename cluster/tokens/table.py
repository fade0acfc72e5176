"""The token table and its merge rule: a union in which `revoked` wins (a two-phase set).

Of two entries with one key, the one that `supersedes` the other stays. That is a total order, so the merge is
commutative, associative and idempotent, and needs no clock.

Above `KEPT_MAX` entries, the table drops those that expired long ago, the earliest first. For all nodes to
agree, it takes the time from its own entries (`_time_ms`). That time only advances as entries arrive, so an
entry that one table has dropped is dropped by every table with more entries, in any order of arrival. A
revocation goes with its token. If an old disk then brings the token back, it has expired, and allows nothing.
"""

from bisect import bisect_left, insort
from collections.abc import Container, Iterable
from dataclasses import replace

import msgspec

from cluster.protocol.codec import split_digests
from cluster.protocol.messages import TOKENS_FEATURE, Hello
from cluster.protocol.table_messages import TokenAnswer, TokenHash, TokenPoll, TokenWant, WireEntry
from cluster.tables.table import Table
from cluster.tokens.entry import Entry

# Above this size, the table drops entries that expired long ago.
KEPT_MAX = 15_360
# From here on a node refuses to add. Entries that expired long ago do not count, but revoked ones do.
ENTRIES_MAX = 16_384
# From here on it ignores new tokens from peers. The margin is for additions on several nodes at once.
MERGED_MAX = ENTRIES_MAX + 4_096
# Only a peer that invents entries can fill a table this far. The limit bounds the memory that they take.
JUNK_MAX = 65_536

# So many entries must have been made at a time or later for the table to believe that this time has come.
# Fewer tokens from a wrong clock cannot make a valid one look expired.
WITNESSES = 1_000
# An entry has expired long ago after this time, which covers a clock that is set to the wrong time zone.
LONG_AGO_MS = 86_400_000


def to_wire(entry: Entry) -> WireEntry:
    return WireEntry(*(getattr(entry, field) for field in WireEntry.__struct_fields__))


def _end_of(entry: Entry) -> tuple[int, bytes]:
    """Order the entries that expire. None ends before it was made, so the table never drops a witness."""
    return max(entry.expires_ms or 0, entry.created_ms), entry.key


class TokenTable(Table[Entry]):
    """The replicated table of tokens.

    `local` has the keys that hold on this node only. Their revocations are never dropped.
    """

    feature = TOKENS_FEATURE
    hash_message = TokenHash
    want_message = TokenWant
    answer_message = TokenAnswer
    local: Container[bytes] = ()

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self._created_ms: list[int] = []  # of all entries, sorted
        self._ends: list[tuple[int, bytes]] = []  # `_end_of` the entries that expire, sorted
        super().__init__(entries)

    def merge(self, entry: Entry, *, bounded: bool) -> bool:
        """Take the entry if it wins and would not be dropped at once. Drop others to make room."""
        if entry.revoked and entry.key in self.local:
            entry = replace(entry, expires_ms=None)  # The local token may outlive its twin in the table.
        if self.may_drop(entry) and (not self._ends or _end_of(entry) < self._ends[0]):
            return False
        if not super().merge(entry, bounded=bounded):
            return False
        while len(self) > KEPT_MAX and (first := self._first_to_end()) and self.may_drop(first):
            self._remove(first)
        return True

    def may_drop(self, entry: Entry) -> bool:
        """Return whether the table is nearly full, and the entry expired long ago by the table's time."""
        if len(self) < KEPT_MAX or entry.expires_ms is None:
            return False
        return _end_of(entry)[0] + LONG_AGO_MS <= self._time_ms()

    def is_full(self, wall_ms: int, entries_max: int) -> bool:
        """Return whether there is no room for a token that is made at `wall_ms`.

        The table's time advances only through new entries. So what expired long before `wall_ms` does not
        count, even if it cannot be dropped yet.
        """
        outdated = bisect_left(self._ends, (wall_ms - LONG_AGO_MS, b""))
        return len(self) - outdated >= entries_max or len(self) >= JUNK_MAX

    def _time_ms(self) -> int:
        return self._created_ms[-WITNESSES] if len(self) >= WITNESSES else 0

    def _first_to_end(self) -> Entry | None:
        return self.get(self._ends[0][1]) if self._ends else None

    def _insert(self, entry: Entry) -> None:
        super()._insert(entry)
        insort(self._created_ms, entry.created_ms)
        if entry.expires_ms is not None:
            insort(self._ends, _end_of(entry))

    def _remove(self, entry: Entry) -> None:
        super()._remove(entry)
        del self._created_ms[bisect_left(self._created_ms, entry.created_ms)]
        if entry.expires_ms is not None:
            del self._ends[bisect_left(self._ends, _end_of(entry))]

    def bucket_of(self, key: bytes) -> int:
        return key[0]

    def supersedes(self, new: Entry, held: Entry) -> bool:
        return new != held and self._rank(new) > self._rank(held)

    def _rank(self, entry: Entry) -> tuple[bool, bool, int]:
        """Order the versions of one key. Of two revocations, one that is never dropped wins."""
        return entry.revoked, entry.revoked and entry.expires_ms is None, self.digest_of(entry)

    def has_room(self, new: Entry, held: Entry | None) -> bool:
        if held is not None or (new.revoked and new.key in self.local):
            return True
        # A full table takes the revocation of an unknown token, because it may shrink and get that token.
        return len(self) < JUNK_MAX if new.revoked else not self.is_full(new.created_ms, MERGED_MAX)

    def to_wire(self, entry: Entry) -> WireEntry:
        return to_wire(entry)

    def from_wire(self, wire: WireEntry) -> Entry:
        return Entry(**msgspec.structs.asdict(wire))

    def hashes_in(self, hello: Hello) -> bytes:
        return hello.tokens

    def wanted_by(self, poll: TokenPoll) -> list[tuple[bytes, bool]]:
        return [(key, poll.revoked) for key in split_digests(poll.keys)]

    def holds(self, wanted: tuple[bytes, bool]) -> bool:
        key, revoked = wanted
        return (held := self.get(key)) is not None and held.revoked >= revoked
