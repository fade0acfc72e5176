"""Filter the store for a listing. A scan can be long, so it runs in pieces with checkpoints between them.

A scan ends by the rule in `storage/reader.py`, unless a record may have been replaced before it was read. It
then goes on to the replacement: to the winner of a conflict, or with `only_newest` to the newest record.
"""

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass
from functools import cache, partial
from typing import Literal, NamedTuple

import trio

from api.access.grant import ALL, Prefixes, minimal
from api.feeds.backlog import Backlog
from api.feeds.cursor import Position
from api.feeds.names import belongs_to
from api.routes.search import PIECE_CHARS, Search
from node.core import Core
from validator import Record
from validator.manifest import manifest_of
from validator.name_filter import NameFilter
from validator.series import ending_of, is_readable, name_of

PIECE_RECORDS = 500

# Records with their sequence numbers.
Matches = list[tuple[int, Record]]


class Piece(NamedTuple):
    """The result of one step of a scan. The next step, or the client's next page, continues from `seq`."""

    found: Matches
    seq: int
    is_last: bool


@dataclass(frozen=True, slots=True)
class Selection:
    """The filter of one listing.

    Attributes:
        position: the start and the direction.
        prefixes: the part of the request's prefixes that the client may read. `()` is nothing.
        search: a phrase that records must have.
        tombstones: include them. `search` does not apply to them.
        only_files: only manifests.
        only_newest: leave out the values that are not current. `prefixes` then also match names.
        backlog: needed to apply `position.start_ms`.
        readable: all that the client may read.
        names: narrows what `prefixes` select.
        is_loose: use the loose rule of `Search`. `prefixes` then also match names.
    """

    position: Position
    prefixes: Prefixes = ALL
    search: str = ""
    tombstones: bool = False
    only_files: bool = False
    backlog: Backlog | None = None
    only_newest: bool = False
    readable: Prefixes = ALL
    names: NameFilter | None = None
    is_loose: bool = False

    @property
    def start_seq(self) -> int:
        position = self.position
        return position.after_seq if position.before_seq is None else position.before_seq

    @property
    def _selects_names(self) -> bool:
        return self.only_newest or self.is_loose

    async def records(self, node: Core, lock: trio.Lock) -> AsyncGenerator[tuple[int, Record | None]]:
        """Yield matches with their sequence numbers, and `(last seq examined, None)` after each piece."""
        seq, end_seq, is_last = self.start_seq, node.store_statistics().seq, False
        while not is_last:
            found, seq, is_last = await self.piece(node, lock, seq, end_seq)
            # Records from the disk are copies, which must not stay in memory while the next piece waits.
            found.reverse()
            while found:
                yield found.pop()
            yield seq, None

    async def piece(self, node: Core, lock: trio.Lock, seq: int, end_seq: int) -> Piece:
        """Scan the piece that follows `seq`. `end_seq` was the store's newest when the scan began.

        Requests share `lock`, so that parallel scans delay other tasks no more than a single one.
        """
        async with lock:
            found, last_seq = await self._scan(node, seq, end_seq)
        if last_seq is None:
            return Piece(found, found[-1][0] if found else seq, is_last=True)
        end_seq = max(end_seq, node.admission.winner_seq)
        if self.only_newest:
            end_seq = node.store_statistics().seq
        return Piece(found, last_seq, is_last=self.position.before_seq is None and last_seq >= end_seq)

    async def _scan(self, node: Core, seq: int, end_seq: int) -> tuple[Matches, int | None]:
        """Return the matches of one piece, and the last `seq` examined, or None if no record is left."""
        position, prefixes = self.position, self.prefixes
        search = Search(self.search, is_loose=self.is_loose) if self.search else None
        found: Matches = []
        floor_ms, backwards = position.floor_ms, position.before_seq is not None
        last_seq, chars = None, 0
        arrived = self._candidates(node, seq, end_seq, backwards)
        newest_of = cache(node.newest) if self.only_newest else None
        for last_seq, record in arrived:
            if last_seq <= position.after_seq:  # only if the client reads backwards
                return found, None
            if record is None:
                continue
            id_matches = record.id.startswith(prefixes) and is_readable(record, self.readable)
            if not (id_matches or self._name_matches(record, prefixes)):
                continue
            if self.names and not belongs_to(node, record, self.names):
                continue
            if floor_ms and record.time_stamp < floor_ms:
                continue
            if (
                position.start_ms
                and self.backlog
                and self.backlog.predates(position.start_ms, last_seq, record)
            ):
                continue
            if record.is_tombstone:
                if last_seq > position.quiet_until:  # the client never saw records retracted earlier
                    found.append((last_seq, record))
                continue
            if newest_of and node.is_shared(record) and _is_outdated(record, newest_of):
                continue
            matches = search is None or await search.matches(record)
            if matches and (not self.only_files or manifest_of(record)):
                found.append((last_seq, record))
            chars += len(record.raw)
            if chars > PIECE_CHARS:
                break
        return found, last_seq

    def _name_matches(self, record: Record, prefixes: Prefixes) -> bool:
        return self._selects_names and name_of(record).startswith(prefixes)

    def _candidates(
        self, node: Core, seq: int, end_seq: int, backwards: bool
    ) -> list[tuple[int, Record | None]]:
        """Return the next piece. Going forward, the last piece ends at the newest sequence number."""
        end = node.store_statistics().seq
        kinds: tuple[Literal["file", "tombstone"], ...] = ("file",) if self.only_files else ()
        if kinds and self.tombstones:
            if seq < self.position.quiet_until:
                end = self.position.quiet_until
            else:
                kinds += ("tombstone",)
        prefixes = covering_names(self.prefixes) if self._selects_names else self.prefixes
        read = partial(
            node.arrivals,
            backwards=backwards,
            tombstones=self.tombstones,
            prefix=prefixes,
            names=self.names,
            kinds=kinds,
            floor_ms=self.position.floor_ms,
            bytes_max=PIECE_CHARS,
        )
        arrived = read(seq, PIECE_RECORDS)
        if backwards:
            return arrived
        end_moves = self.only_newest or node.admission.winner_seq > end_seq
        if end_moves and arrived and arrived[-1][0] < end:
            # The end of this scan moves, so the piece that has the last candidate must also reach the end.
            arrived += read(arrived[-1][0], 1) or [(end, None)]
        while arrived and arrived[-1][0] > end:
            arrived.pop()
        if not arrived and seq < end:
            arrived.append((end, None))
        return arrived


def covering_names(prefixes: Prefixes) -> Prefixes:
    """Widen prefixes of names to those of ids. The two agree only up to the last slash."""
    return minimal(prefix[: prefix.rfind("/") + 1] for prefix in prefixes)


def _is_outdated(record: Record, newest_of: Callable[[str], Record | None]) -> bool:
    if ending_of(record):
        return False
    newest = newest_of(name_of(record))
    return newest is None or newest.digest != record.digest
