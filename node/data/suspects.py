"""Remember which records a clock may have stamped too late, and find the times at which they were posted.

Every record looks as if it came from the future to a clock that is behind, and stamping it again would then
lose it. So only *suspects* are touched: records that were posted here in this run, after the last contact
with a peer and before a jump of the clock. A suspect's true time is its stamp plus all jumps since. With that
time it keeps its place among all other posts, also those of peers.

A value that was stamped ahead of the clock in order to follow a suspect is a suspect too.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from cluster.protocol.engine_io import Now
from node.admission import is_hidden
from node.admission.series_order import FOLLOWED_MS_MAX
from storage import Store, StoreReader, StoreUnreadable
from validator import FUTURE_MS_MAX, Record
from validator.series import has_series, is_notice, is_planned, name_of, rank_of

# Records that are less far ahead reach the peers by themselves, a few minutes late. Values cannot wait,
# because they would then replace later ones.
FAR_AHEAD_MS = 10 * FUTURE_MS_MAX

PAGE_RECORDS = 1_024


class _Span(NamedTuple):
    """Records whose stamps have the same error.

    Attributes:
        since_ms: what the clock showed when the span began.
        set_ms: what to add to a stamp to get the true time.
        ended_s: the monotonic time at which the span ended.
    """

    seqs: range
    since_ms: int
    set_ms: int
    ended_s: float


class Suspects:
    """The suspects of one store, in the order of their posts. `check` reads the clocks, and notes a jump.

    Attributes:
        trusted_seq: records up to this one were loaded or relayed, are in a span already, or were stamped by
            a clock that a peer agreed with.
    """

    def __init__(self, store: Store, check: Callable[[], Now]) -> None:
        self.trusted_seq = store.statistics().seq
        self._store = store
        self._reader = StoreReader(store)
        self._check = check
        self._spans = deque[_Span]()
        self._jumps = 0

    def __bool__(self) -> bool:
        return bool(self._spans)

    def trust_stored(self) -> None:
        self.trusted_seq = self._store.statistics().seq

    def note_jump(self, set_ms: int, steady_since_ms: int, now: Now, *, is_alone: bool) -> None:
        """Note that the clock was set by `set_ms`, after it had run steadily from `steady_since_ms` on."""
        seqs = range(self.trusted_seq + 1, self._store.statistics().seq + 1)
        if seqs and is_alone:
            # A jump is noticed a little late.
            self._spans.append(_Span(seqs, steady_since_ms - FUTURE_MS_MAX, 0, now.s))
        self._spans = deque(span._replace(set_ms=span.set_ms + set_ms) for span in self._spans)
        self._jumps += 1
        self.trust_stored()

    def note_post(self, seq: int, record: Record, now: Now) -> None:
        """Note a post that was made while there are suspects."""
        if record.time_stamp > now.wall_ms + FUTURE_MS_MAX:
            self._spans.append(_Span(range(seq, seq + 1), 0, now.wall_ms - record.time_stamp, now.s))

    def take(self, ended_by_s: float) -> Iterator[tuple[list[tuple[Record, int]], int]]:
        """Yield pages of the suspects that are to be set back, each with its true time, and the wall time.

        Later spans than `ended_by_s` stay for another call, and so does all that is left at a further jump or
        when the disk cannot be read.
        """
        jumps = self._jumps
        newest: dict[str, int] = {}
        while self._spans and self._spans[0].ended_s <= ended_by_s:
            wall_ms = self._check().wall_ms
            if self._jumps != jumps:
                return
            span = self._spans[0]
            if span.set_ms >= -FUTURE_MS_MAX:
                self._spans.popleft()
                continue
            try:
                count = min(len(span.seqs), PAGE_RECORDS)
                arrived = self._reader.candidates(span.seqs.start - 1, wall_ms, count)
                records = [record for seq, record in arrived if seq in span.seqs]
                self._note_earlier_values(records, span, wall_ms, newest)
            except StoreUnreadable:
                return
            self._spans.popleft()
            if arrived and (rest := range(arrived[-1][0] + 1, span.seqs.stop)):
                self._spans.appendleft(span._replace(seqs=rest))
            yield list(_true_times(records, span, wall_ms, newest)), wall_ms

    def _note_earlier_values(
        self, page: Sequence[Record], span: _Span, wall_ms: int, newest: dict[str, int]
    ) -> None:
        """Raise `newest` to the values that were stored before this page, and have kept their stamps.

        They are no suspects, as after a restart, although the same clock may have stamped them.
        """
        values = list(filter(_is_value, page))
        names = set(map(name_of, values))
        if not names:
            return
        floor_ms = min(value.time_stamp for value in values) + span.set_ms
        seq = span.seqs.start
        while names and (
            earlier := self._reader.candidates(
                seq, wall_ms, len(names), backwards=True, floor_ms=floor_ms, names=names
            )
        ):
            for _, record in earlier:
                name, rank_ms = name_of(record), rank_of(record)[0]
                if name in names and rank_ms >= floor_ms and record.raw and not is_notice(record):
                    _raise(newest, name, rank_ms, wall_ms)
                    names.remove(name)
            seq = earlier[-1][0]


def _true_times(
    page: Sequence[Record], span: _Span, wall_ms: int, newest: dict[str, int]
) -> Iterator[tuple[Record, int]]:
    """Yield the records that are set back, with their new stamps. `newest` has the last rank of each name.

    No value falls behind an earlier one of its name. If that one is still ahead, the value keeps its stamp.
    """
    names = {name_of(record) for record in page if _is_value(record)}
    for record in page:
        name, rank_ms, true_ms = name_of(record), rank_of(record)[0], record.time_stamp + span.set_ms
        # A record whose id is a name is a value too, as the first version of a file is.
        is_in_series = not is_hidden(record) and (has_series(record) or name in names)
        # The message of an earlier plan has its due time as its stamp, and every node makes the same.
        is_set_back = rank_ms >= span.since_ms and (
            is_in_series or record.time_stamp >= wall_ms + FAR_AHEAD_MS
        )
        if is_in_series and not is_notice(record):
            if is_set_back and not is_planned(record):  # The rank of a plan's message is in its label.
                true_ms = max(true_ms, newest.get(name, 0) + 1)
                is_set_back = true_ms < min(record.time_stamp, wall_ms + FUTURE_MS_MAX)
                rank_ms = true_ms if is_set_back else rank_ms
            _raise(newest, name, rank_ms, wall_ms)
        if is_set_back:
            yield record, true_ms


def _is_value(record: Record) -> bool:
    return has_series(record) and not (is_hidden(record) or is_notice(record))


def _raise(newest: dict[str, int], name: str, rank_ms: int, wall_ms: int) -> None:
    # Behind a value that is further ahead, the later ones would expire everywhere else without being seen.
    if rank_ms < wall_ms + FOLLOWED_MS_MAX:
        newest[name] = max(newest.get(name, 0), rank_ms)
