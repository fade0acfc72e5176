"""Let a scan skip records that cannot match, once it has read enough of them in vain.

A shortcut only chooses which records are read. `Selection` judges them as it does all others, so a shortcut
changes no result. Each scan has its own, and tells it after each piece what that piece has done.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import NamedTuple

from node.core import Core, Sieve, StoreUnreadable

# One step looks at so many sequence numbers in the store's indexes, which takes 1 to 4 ms.
WINDOW_SEQS = 16_384

# A window of current values is at most so many times as long as the last piece. Among many other records, a
# piece gets through only the beginning of a long window, and the search of the rest would be in vain.
WINDOW_GROWTH = 4

# Each step looks up the current values, at about 5 µs for each name.
NAMES_MAX = 2_000

# SQLite rules out so many rows, or so many bytes, in the time in which a scan reads one record from the disk.
SIFTED_ROWS, SIFTED_BYTES = 20, 8_000

# SQLite is asked only if fewer than one in so many records have matched.
RARE = 16

# Bounds what a scan keeps at 256 KiB. With more candidates, it goes on without them.
CANDIDATES_MAX = 32_768


class Shortlist(NamedTuple):
    """The records to read among those of `window`. Both are in the order of the scan."""

    seqs: list[int]
    window: range


class Progress(NamedTuple):
    """How many sequence numbers a piece has passed, and how many records it has read, found and outdated."""

    passed: int
    read: int
    found: int
    outdated: int


class Shortcut:
    """The base class skips nothing. `rest` has the sequence numbers that are left, in the scan's order."""

    def prepare(self, rest: range) -> bool:
        """Do a slice of work instead of the next piece, and return whether there was any."""
        return False

    def shortlist(self, rest: range) -> Shortlist | None:
        """Return what to read at the beginning of `rest`, or None for everything."""
        return None

    def note(self, progress: Progress) -> None:
        """Learn from the piece that has followed `shortlist`."""


class CurrentValues(Shortcut):
    """Skips the values that are not current.

    To look up a name costs less than to read a value. So this acts whenever the scan has passed as many
    outdated values as there are names, and never costs much more than it has saved.
    """

    def __init__(self, node: Core, prefixes: tuple[str, ...]) -> None:
        self._node = node
        self._prefixes = prefixes
        self._outdated = 0.0  # since the last look-up
        self._passed = 0  # by the last piece
        self._skipped_share = 0.0  # of the window of the current piece

    def shortlist(self, rest: range) -> Shortlist | None:
        node, names_max = self._node, min(int(self._outdated), NAMES_MAX)
        current = node.current_values(names_max) if names_max else None
        if current is None:
            return None
        # After short pieces, the window must still be long enough to pay for the look-up of the names.
        window = rest[: min(WINDOW_GROWTH * max(self._passed, names_max), WINDOW_SEQS)]
        outdated = node.reader.value_seqs(_ascending(window))
        outdated.difference_update(node.reader.seqs_of([record.key for record in current]))
        all_seqs = node.reader.seqs(_ascending(window), self._prefixes)
        seqs = [seq for seq in all_seqs if seq not in outdated]
        self._outdated, self._skipped_share = 0, (len(all_seqs) - len(seqs)) / len(window)
        return Shortlist(seqs[:: window.step], window)

    def note(self, progress: Progress) -> None:
        self._outdated += progress.outdated + self._skipped_share * progress.passed
        self._passed, self._skipped_share = progress.passed, 0


class RarePhrase(Shortcut):
    """Lets SQLite find the candidates of a search, if the rest of the scan would cost twice as much.

    SQLite goes through the whole journal, however few records the scan has left. Costs are counted in records
    that a scan reads from the disk. `limit` is the number of matches after which the reader stops.
    With `tombstones`, it also gets those, whatever the phrase is.
    """

    def __init__(
        self, node: Core, prefixes: tuple[str, ...], sieve: Sieve, limit: int, tombstones: bool
    ) -> None:
        self._node = node
        self._prefixes = prefixes
        self._sieve = sieve
        self._limit = limit
        self._tombstones = tombstones
        held = node.store_statistics()
        self._cost = held.records // SIFTED_ROWS + held.bytes // SIFTED_BYTES + 1
        self._read = self._found = 0
        self._steps: Iterator[bool] | None = None
        # Up to `_sifted_seq`, only the `_candidates` can have the phrase. They ascend.
        self._sifted_seq = 0
        self._candidates = array("Q")

    def prepare(self, rest: range) -> bool:
        if self._steps is None:
            if not self._seems_rare():
                return False
            self._steps = self._sift(_ascending(rest))
        return next(self._steps, False)

    def shortlist(self, rest: range) -> Shortlist | None:
        if rest[0] > self._sifted_seq:
            return None
        # A scan that goes forward has more to read than what was sifted, if records have arrived since.
        window = rest[: min(WINDOW_SEQS, self._sifted_seq + 1 - rest[0]) if rest.step > 0 else WINDOW_SEQS]
        within, candidates = _ascending(window), self._candidates
        wanted = set(candidates[bisect_left(candidates, within[0]) : bisect_right(candidates, within[-1])])
        if self._tombstones:
            wanted.update(self._node.reader.tombstone_seqs(within))
        seqs = sorted(wanted.intersection(self._node.reader.seqs(within, self._prefixes))) if wanted else []
        return Shortlist(seqs[:: window.step], window)

    def note(self, progress: Progress) -> None:
        self._read += progress.read
        self._found += progress.found

    def _seems_rare(self) -> bool:
        """Return whether the matches so far suggest that the reader is far from its limit."""
        read, found = self._read, self._found
        reads_to_limit = (self._limit + 1 - found) * read // (found + 1)
        return read > max(self._cost // 8, found * RARE) and self._is_worthwhile(reads_to_limit)

    def _is_worthwhile(self, reads_saved: int) -> bool:
        return reads_saved > 2 * self._cost

    def _sift(self, rest: range) -> Iterator[bool]:
        """Count what the scan has left, and then find the candidates. Yield True after each slice."""
        reader, left = self._node.reader, 0
        evicted = range(rest.start, min(rest.stop, reader.evicted_seq + 1))
        while not self._is_worthwhile(left):
            if not evicted:
                return
            left += len(reader.seqs(evicted[:WINDOW_SEQS], self._prefixes))
            evicted = evicted[WINDOW_SEQS:]
            yield True
        candidates = array("Q")
        try:
            for keys in reader.sift(self._sieve):
                candidates.extend(reader.seqs_of(keys))
                if len(candidates) > min(self._cost, CANDIDATES_MAX):
                    return
                yield True
        except StoreUnreadable:  # The scan reports it, if it needs these rows.
            return
        self._sifted_seq, self._candidates = rest[-1], array("Q", sorted(candidates))


def _ascending(seqs: range) -> range:
    return seqs[:: seqs.step]
