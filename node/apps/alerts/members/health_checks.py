"""The checks for `Health`: a full store, a bad disk, a wrong clock and lost posts. No I/O and no clock."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from math import inf
from typing import Final

from cluster.engine.unsent import Unsent
from cluster.protocol.engine_io import Now
from node.apps.alerts.members.alarm_parts import LATE, MACHINES
from node.apps.alerts.members.health import (
    CANNOT_WRITE,
    CLOCK,
    DISK,
    STORE,
    UNSENT,
    WARNING,
    Health,
    HealthFinding,
    warning_finding,
)
from node.apps.alerts.plans.plan import TEXT_BYTES_MAX
from node.inputs.times import utc_time
from node.replication.capacity import CAPPED, NEARLY_FULL, REDIS_FULL_FIX, full_fix, is_store_full, share_used
from node.replication.unsent_posts import describe_loss
from storage import Store, StoreReader, StoreUnreadable, has_room_for_alarm, journal_of
from validator import Record
from validator.series import NOTIFY_PREFIX

# A store that hovers at its limit is one trouble. That ends when the store is below this share of both
# limits, or has not been full for `CALM_S`.
RELIEF_SHARE: Final = 0.9
CALM_S: Final = 1_800.0

# A store that has been nearly full for `NEARLY_FULL_S` is a warning, until it is below `ROOMY_SHARE`.
NEARLY_FULL_S: Final = 600.0
ROOMY_SHARE: Final = 0.85
# The growth of `NEARLY_FULL_S` says nothing about a time further ahead than this.
_FORECAST_S_MAX: Final = 86_400.0
_IF_IT_GROWS: Final = "if its store grows further"

# What fills a store is estimated from at most so many records, and named if it has at least this share.
_SAMPLE_RECORDS: Final = 1_000
_SAMPLE_RECORDS_MIN: Final = 16
_SAMPLE_SLICES: Final = 16
_NAMED_SHARE: Final = 0.25
_TOPIC_CHARS_MAX: Final = 64


def disk_finding(journal_error: str, registry_error: str) -> HealthFinding | None:
    if journal_error:
        return HealthFinding(DISK, f"refuses posts: {journal_error}", True, CANNOT_WRITE)
    if registry_error:
        return HealthFinding(
            DISK, f"cannot save checks and destinations: {registry_error}", False, CANNOT_WRITE
        )
    return None


def journal_finding(store: Store, wall_ms: int) -> HealthFinding | None:
    """Find saved records that cannot be served. Alarms go on, because their records stay in memory."""
    journal = journal_of(store)
    if journal is None:
        return None
    if error := journal.read_error:
        text = f"cannot read saved records; check its disk, then restart it: {error}"
        return HealthFinding("unreadable", text, False, "cannot read its disk")
    if journal.loss.lasts(wall_ms):
        verb = "lacks" if journal.damaged(wall_ms) else "may lack"
        text = (
            f"{verb} records that were damaged on its disk, until a peer supplies them; check the disk;"
            " if no peer has them, run there: dayfly doctor --dismiss-damage"
        )
        return HealthFinding("damaged", text, False, "has damaged records")
    return None


def unsent_finding(unsent: Unsent, wall_ms: int) -> HealthFinding | None:
    unsent.update(wall_ms)
    if not unsent.lost_ms:
        return None
    kind = f"{UNSENT}{unsent.lost_ms}"
    return HealthFinding(kind, describe_loss(unsent.lost_ms), False, "may have lost posts")


def clock_finding(error: str) -> HealthFinding | None:
    return HealthFinding(CLOCK, f"refuses posts: {error}", True, "has a wrong clock") if error else None


class StoreCheck:
    """Finds a full store and a nearly full one, each with hysteresis.

    Args:
        oversized_batches: counts the batches that did not fit. Their sender leaves the store short of its
            limit for good, so a nearly full store that has refused one counts as full.
        lacks_redis_ttl: the node has a Redis port without `--redis-ttl`. Only the node itself knows that, so
            the text of a full store then ends with the fix, as that of a warning always does.
    """

    def __init__(
        self,
        health: Health,
        store: Store,
        clock: Callable[[], Now],
        oversized_batches: Callable[[], int],
        *,
        lacks_redis_ttl: bool = False,
    ) -> None:
        self._lacks_redis_ttl = lacks_redis_ttl
        self._health = health
        self._store = store
        self._clock = clock
        self._oversized_batches = oversized_batches
        self._batches_seen = 0
        self._full_s = -inf  # when the store was last seen full
        self._text = ""  # empty while there is no trouble
        self._nearly_full_s = inf  # since when the store has been nearly full
        self._warning = ""  # empty while there is no warning
        self._measured = (inf, 0.0)  # when the growth was last measured, and the share that was used then
        self._when = _IF_IT_GROWS

    def __call__(self) -> Iterator[HealthFinding]:
        held, now = self._store.statistics(), self._clock()
        amounts = held.records, held.records_max, held.bytes, held.bytes_max
        is_full, used = is_store_full(*amounts), share_used(*amounts)
        seen, self._batches_seen = self._batches_seen, self._oversized_batches()
        if is_full or (self._batches_seen > seen and used >= RELIEF_SHARE):
            self._full_s = now.s
            self._text = self._text or f"refuses posts: its store is full {_describe(self._store, now)}"
        elif used < RELIEF_SHARE or now.s >= self._full_s + CALM_S:
            self._text = ""
        if self._text:
            text = f"{self._text}; {REDIS_FULL_FIX}" if self._lacks_redis_ttl else self._text
            yield HealthFinding(STORE, text, is_full and not self._has_room_for_alarms(), "full")
        self._nearly_full_s = min(self._nearly_full_s, now.s) if used >= NEARLY_FULL else inf
        self._forecast(used, now)
        if self._warns(used, now):
            self._warning = self._warning or _describe(self._store, now)
            nearly = f"will refuse posts {self._when}: it is nearly full {self._warning}"
            fix = REDIS_FULL_FIX if self._lacks_redis_ttl else full_fix(nearly)
            yield warning_finding(STORE, f"{nearly}; {fix}")
        else:
            self._warning = ""

    def _forecast(self, used: float, now: Now) -> None:
        """Say when a nearly full store will be full, anew each `NEARLY_FULL_S`: each text is replicated.

        It says so only if the growth of the last ten minutes would fill the store within a day.
        """
        measured_s, before = self._measured
        if self._nearly_full_s >= now.s:
            self._measured, self._when = (now.s, used), _IF_IT_GROWS
        elif now.s >= measured_s + NEARLY_FULL_S:
            self._measured, self._when = (now.s, used), _IF_IT_GROWS
            left_s = (1 - used) / (used - before) * (now.s - measured_s) if used > before else inf
            if left_s < _FORECAST_S_MAX:
                full = utc_time(now.wall_ms + round(left_s * 1000))
                self._when = f"at about {full:%Y-%m-%d %H:%M} UTC if its store keeps growing"

    def _warns(self, used: float, now: Now) -> bool:
        if self._health.held(WARNING + STORE):
            return used >= ROOMY_SHARE
        # After "is full", a warning would be no news.
        return not self._text and now.s >= self._nearly_full_s + NEARLY_FULL_S

    def _has_room_for_alarms(self) -> bool:
        """Return whether a dead machine and a late check can ring although the store is full."""
        return all(has_room_for_alarm(self._store, part, TEXT_BYTES_MAX) for part in (MACHINES, LATE))


def _describe(store: Store, now: Now) -> str:
    """Say which limit the store is nearest to, and what takes most of it."""
    held = store.statistics()
    by_count = held.records / held.records_max >= min(held.bytes / held.bytes_max, 1)
    limit = f"--records-max {held.records_max}" if by_count else f"--bytes-max {held.bytes_max}"
    text = CAPPED if held.is_capped else f"({limit})"
    sample = _sample(store, now.wall_ms)
    if len(sample) < min(held.records, _SAMPLE_RECORDS_MIN):
        return text
    used = Counter[str]()
    for record in sample:
        if record is not None:
            used[_group_of(record)] += 1 if by_count else record.size_bytes
    for group, amount in used.most_common(1):
        share = amount * held.records / len(sample) / (held.records if by_count else held.bytes)
        if share >= _NAMED_SHARE:
            return f"{text}, {'mostly' if share > 0.5 else 'largely'} of {group}"
    return f"{text}, of many topics"


def _sample(store: Store, wall_ms: int) -> list[Record | None]:
    """Return records from all over the store, with None for an expired one. A slow disk makes them few."""
    window = store.window(b"", b"\xff")
    count = min(len(window), _SAMPLE_RECORDS)
    ranks = [n * len(window) // count for n in range(count)]
    # The order of digests is random, so the first few are a fair sample too.
    digests = sorted(window.keys(rank, rank + 1)[0][8:] for rank in ranks)
    sample: list[Record | None] = []
    with suppress(StoreUnreadable):
        for _ in range(_SAMPLE_SLICES):
            sample += StoreReader(store).by_digests(digests[len(sample) :], wall_ms)
    return sample


def _group_of(record: Record) -> str:
    if record.is_tombstone:
        return "retractions"
    if record.id.startswith(NOTIFY_PREFIX):
        return "receipts of forwarded alerts"
    if record.id.startswith(".later/"):
        return "reports and scheduled messages"
    topic, slash, _ = record.id.partition("/")
    return f"{topic[:_TOPIC_CHARS_MAX]}/" if slash else "records without a topic"
