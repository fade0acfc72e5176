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
from node.admission.floors import Floors
from node.admission.series_order import FOLLOWED_MS_MAX
from storage import Store, StoreReader, StoreUnreadable
from validator import FUTURE_MS_MAX, Record
from validator.floors import NAME, floor_of, subject_of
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

    def __init__(self, store: Store, floors: Floors, check: Callable[[], Now]) -> None:
        self.trusted_seq = store.statistics().seq
        self._store = store
        self._reader = StoreReader(store)
        self._floors = floors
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
        newest: dict[str, int] = {}  # the last rank of each name, by its `subject_of`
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
            yield list(self._true_times(records, span, wall_ms, newest)), wall_ms

    def _note_earlier_values(
        self, page: Sequence[Record], span: _Span, wall_ms: int, newest: dict[str, int]
    ) -> None:
        """Raise `newest` to the values and floors that were stored before this page, and keep their stamps.

        The same clock may have stamped them, although they are no suspects, as after a restart.
        """
        values = list(filter(_is_value, page))
        names = {subject_of(name): name for name in map(name_of, values)}
        floor_ms = min((value.time_stamp for value in values), default=0) + span.set_ms
        seq = span.seqs.start
        while names and (
            earlier := self._reader.candidates(
                seq, wall_ms, len(names), backwards=True, floor_ms=floor_ms, names=set(names.values())
            )
        ):
            for _, record in earlier:
                subject, rank_ms = _place_of(record)
                if subject in names and rank_ms >= floor_ms:
                    _raise(newest, subject, rank_ms, wall_ms)
                    del names[subject]
            seq = earlier[-1][0]

    def _true_times(
        self, page: Sequence[Record], span: _Span, wall_ms: int, newest: dict[str, int]
    ) -> Iterator[tuple[Record, int]]:
        """Yield the records that are set back, with their new stamps.

        No value falls behind an earlier one of its name, or below a floor that it was posted above. If that
        is still ahead, the value keeps its stamp.
        """
        names = {name_of(record) for record in page if _is_value(record)}
        for record in page:
            name, true_ms = name_of(record), record.time_stamp + span.set_ms
            subject, rank_ms = _place_of(record)
            # A record whose id is a name is a value too, as the first version of a file is.
            is_in_series = not is_hidden(record) and (has_series(record) or name in names)
            # The message of an earlier plan has its due time as its stamp, and every node makes the same.
            is_set_back = rank_ms >= span.since_ms and (
                is_in_series or record.time_stamp >= wall_ms + FAR_AHEAD_MS
            )
            # The rank of a plan's message is in its label, and so stays.
            if is_set_back and is_in_series and subject and not is_planned(record):
                true_ms = max(true_ms, newest.get(subject, 0) + 1)
                # The floor that outdates a value is stored after the successor that needs it.
                if self._floors.retracted_ms(name) < self._floors.ended_ms(name) < record.time_stamp:
                    true_ms = max(true_ms, self._floors.ended_ms(name) + 1)
                is_set_back = true_ms < min(record.time_stamp, wall_ms + FUTURE_MS_MAX)
                rank_ms = true_ms if is_set_back else rank_ms
            if subject and (is_in_series or record.is_tombstone):
                _raise(newest, subject, rank_ms, wall_ms)
            if is_set_back:
                yield record, true_ms


def _place_of(record: Record) -> tuple[str, int]:
    """Return the `subject_of` the name whose later values must outrank this record, or "", and its rank."""
    if (floor := floor_of(record)) is not None and floor.kind == NAME:
        return floor.subject, floor.time_ms
    is_ignored = is_hidden(record) or is_notice(record)
    return "" if is_ignored else subject_of(name_of(record)), rank_of(record)[0]


def _is_value(record: Record) -> bool:
    return has_series(record) and not (is_hidden(record) or is_notice(record))


def _raise(newest: dict[str, int], subject: str, rank_ms: int, wall_ms: int) -> None:
    # Behind a value that is further ahead, the later ones would expire everywhere else without being seen.
    if rank_ms < wall_ms + FOLLOWED_MS_MAX:
        newest[subject] = max(newest.get(subject, 0), rank_ms)
