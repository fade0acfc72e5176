"""Act on time: retract false alarms, copy plans, erase retracted texts, and fire what is due.

No I/O and no clock. A driver calls `tick` when `wait_s` has passed or `next_tick.wake` is called, and passes
the result to the engine.
"""

from collections.abc import Callable, Iterable
from math import inf

from cluster.engine.contacts import Contacts, wall_clock_jumped
from cluster.protocol.engine_io import Now, Probe
from eventbus import EventBus
from node.admission import Admission, PostResult, Submission
from node.apps.alerts.checks.alarms import Alarms
from node.apps.alerts.checks.checks import Checks
from node.apps.alerts.plans import firing
from node.apps.alerts.plans.index import PlanIndex
from node.apps.alerts.plans.plan import LIFE_MS_MIN, RETRY_MS, Lifetimes, StoredPlan, draft_of, message_of
from node.apps.alerts.scheduling.false_alarms import FalseAlarms
from node.apps.alerts.scheduling.next_tick import NextTick
from node.apps.alerts.scheduling.tracker import PlanTracker
from node.apps.values.values import Values
from storage import Store
from validator import Record

# Each step of a tick stores at most this many records, which takes a few milliseconds.
TICK_RECORDS = 100

# The time between ticks while a plan is due but the node still waits for its peers.
POLL_S = 0.1

# The longest sleep while there are plans. It bounds the delay when the wall clock jumps forward.
WAIT_S_MAX = 5.0


class Scheduler:
    """Does what is due for the plans and checks of one node.

    It listens to `bus`. Its owner passes a peer's records to `tracker.filter_incoming`, and the changes of
    the registry to `tracker.on_entries`.

    Args:
        expired: plans from the journal that the store no longer holds.

    Attributes:
        totals: counts of messages since the start, by the label of their metric. `fired` were stored by this
            node, `withdrawn` were retracted as false alarms, and `missed` could not be stored because their
            TTL had run out or their id was taken.
    """

    def __init__(
        self,
        store: Store,
        bus: EventBus,
        admission: Admission,
        values: Values,
        index: PlanIndex,
        checks: Checks,
        ttl_ms: int,
        wall_ms: Callable[[], int],
        expired: Iterable[Record] = (),
    ) -> None:
        self.index = index
        self.checks = checks
        self.lifetimes = Lifetimes(ttl_ms)
        self.totals = dict.fromkeys(("fired", "withdrawn", "missed"), 0)
        self.next_tick = NextTick()
        self.alarms = Alarms(checks, index, store, admission, ttl_ms)
        self._false_alarms = FalseAlarms(index, values, checks, admission, self.next_tick, self.totals)
        self.tracker = PlanTracker(
            store=store,
            index=index,
            values=values,
            checks=checks,
            alarms=self.alarms,
            false_alarms=self._false_alarms,
            next_tick=self.next_tick,
            lifetimes=self.lifetimes,
            wall_ms=wall_ms,
        )
        self._admission = admission
        # The monotonic time since which something has been due while the node waits for its peers, or
        # infinity. Any firing resets it, and a sleep of the node moves it to the sleep's end.
        self._waiting_since_s = inf
        self._last: Now | None = None  # the time of the last call of `wait_s` or `tick`
        self.tracker.load(expired)
        bus.listen(self.tracker.on_events, "alerts")
        admission.add_hooks(self.tracker, "alerts")

    def wait_s(self, now: Now) -> float:
        """Return when to call `tick` again; infinity without plans and checks."""
        self._follow_clock(now)
        wait_s = min(self._waits_s(now.wall_ms), default=inf)
        if wait_s < inf:
            wait_s = min(wait_s, WAIT_S_MAX)
            if self._admission.clock_error(now.wall_ms):
                wait_s = WAIT_S_MAX  # `tick` does nothing until the clock is right.
        self.next_tick.at_ms = now.wall_ms + wait_s * 1000
        return wait_s

    def _waits_s(self, wall_ms: int) -> list[float]:
        """Return the time until each kind of work that is left."""
        waits_s: list[float] = []
        if self._false_alarms or self.tracker.records.to_erase or self.checks.notices.is_ready(wall_ms):
            waits_s.append(0.0)
        if self.checks.notices or self.checks:  # a check without a timer needs one if the clock is set back
            waits_s.append(WAIT_S_MAX)
        copy_ms = self.index.copies.first_ms()
        if copy_ms is not None:
            waits_s.append(max(copy_ms - wall_ms, 0) / 1000)
        due_ms = self._first_due_ms()
        if due_ms is not None and self._waiting_since_s < inf:
            waits_s.append(POLL_S)
        elif due_ms is not None:
            waits_s.append(max(due_ms - wall_ms, 0) / 1000)
        return waits_s

    def tick(self, contacts: Contacts, now: Now) -> Probe | None:
        """Retract, copy, erase and fire what is due. Return what to ask the peers, if anything."""
        self._follow_clock(now)
        self.checks.lead_ms = firing.lead_ms(contacts)
        if self._admission.clock_error(now.wall_ms):
            return None
        self._false_alarms.retract_queued(now.wall_ms)
        self._copy_due(now.wall_ms)  # An empty plan must be saved before the old ones are erased.
        self._erase_retracted(now.wall_ms)
        self.checks.notices.store_all(now.wall_ms)
        if self._first_due_ms(now.wall_ms) is not None:
            self._waiting_since_s = max(min(self._waiting_since_s, now.s), contacts.slept_s)
            if firing.is_informed(contacts, now, self._waiting_since_s):
                self.alarms.origins.follow(contacts)
                horizon_ms = firing.horizon_ms(contacts, now)
                self._fire_alarms(horizon_ms, now.wall_ms)
                self._fire_plans(horizon_ms, now.wall_ms)
        due_ms = self._first_due_ms(now.wall_ms)
        if due_ms is None:
            self._waiting_since_s = inf
        if not self.index.due and not self.alarms.due:
            return None
        return firing.probe(contacts, now, due_ms, min(self._waiting_since_s, now.s))

    def _follow_clock(self, now: Now) -> None:
        last = self._last
        self._last = now
        if last is not None and wall_clock_jumped(last, now):
            self.tracker.on_clock_jump(last.wall_ms + round((now.s - last.s) * 1000))

    def store(self, plan: StoredPlan, wall_ms: int) -> Submission:
        """Store the plan's first record, or the copy that is due at this time.

        The report of a defined check succeeds in a full store too (`PlanTracker.on_no_room`). The store then
        lacks the record in the result.
        """
        draft = draft_of(plan, self.lifetimes.copy_at(plan, wall_ms), self.lifetimes)
        stored = self._admission.store_own(*draft, wall_ms)
        is_full = stored.verdict is not None and stored.verdict.code == "store-full"
        if not (is_full and self.tracker.counts_without_record(plan)):
            return stored
        record = self._admission.make_own(*draft, wall_ms)
        return Submission(PostResult.STORED, record) if isinstance(record, Record) else record

    # --- firing -----------------------------------------------------------------------------------------

    def _first_due_ms(self, by_ms: float = inf) -> int | None:
        """Return the earliest time at which a plan or an alert is due, if that is no later than `by_ms`."""
        firsts_ms = (self.index.due.first_ms(), self.alarms.due.first_ms())
        return min((at_ms for at_ms in firsts_ms if at_ms is not None and at_ms <= by_ms), default=None)

    def _fire_alarms(self, horizon_ms: int, wall_ms: int) -> None:
        results = self.alarms.fire_due(horizon_ms, wall_ms, TICK_RECORDS)
        self.totals["fired"] += results.count(PostResult.STORED)
        self.totals["missed"] += results.count(PostResult.REFUSED)
        if results:
            self._waiting_since_s = inf

    def _fire_plans(self, horizon_ms: int, wall_ms: int) -> None:
        for _ in range(TICK_RECORDS):
            name = self.index.due.first_due(horizon_ms)
            plan = None if name is None else self.index.get(name)
            if plan is None:
                return
            self._fire_plan(plan, wall_ms)
            self._waiting_since_s = inf

    def _fire_plan(self, plan: StoredPlan, wall_ms: int) -> None:
        """Store the message of a plan that is due. The report of a check is left to `Alarms`."""
        if self.checks.pauses.until(plan.name, wall_ms):
            self.checks.undefined.take_over(plan, wall_ms)
        if self.checks.owns(plan):
            self.index.due.clear(plan.name)
            return
        if plan.expects:
            result = self.alarms.origins.raise_alert(message_of(plan), wall_ms)
        else:
            result = self._admission.store_own(*message_of(plan), wall_ms).result
        if result is PostResult.FULL:
            self.index.due.set(plan.name, wall_ms + RETRY_MS)
            return
        if result is PostResult.REFUSED:
            self.checks.undefined.take_over(plan, wall_ms)
            if self.checks.owns(plan):
                self.index.due.clear(plan.name)
                return
        if result is PostResult.STORED:
            self.totals["fired"] += 1
        elif result in (PostResult.REFUSED, PostResult.CONFLICT):
            self.totals["missed"] += 1
        self.tracker.mark_sent(plan, wall_ms)

    # --- copying and erasing ----------------------------------------------------------------------------

    def _copy_due(self, wall_ms: int) -> None:
        """Store the copies that are due, and forget the plans that need no more."""
        for _ in range(TICK_RECORDS):
            name = self.index.copies.first_due(wall_ms)
            plan = None if name is None else self.index.get(name)
            if plan is None:
                return
            if wall_ms < self.lifetimes.end_ms(plan):
                self._copy(plan, wall_ms)
            elif self.checks.undefined.awaits_take_over(plan, wall_ms):
                self.index.copies.set(plan.name, wall_ms + RETRY_MS)
            else:
                self.tracker.forget(plan.name)

    def _copy(self, plan: StoredPlan, wall_ms: int) -> None:
        if self.store(plan, wall_ms).result is PostResult.FULL:
            self.index.copies.set(plan.name, wall_ms + RETRY_MS)
        else:
            self.index.copies.set(plan.name, self.lifetimes.next_copy_ms(plan, wall_ms))

    def _erase_retracted(self, wall_ms: int) -> None:
        """Replace the records of retracted plans with tombstones.

        A tombstone takes its record's time stamp, so all nodes make the same one, and it expires when a copy
        would. If it would then expire too soon to reach every node, it takes the present time.
        """
        to_erase = self.tracker.records.to_erase
        for _ in range(min(len(to_erase), TICK_RECORDS)):
            record = to_erase.popleft()
            tombstone = Record.of(record.id, "", "", record.time_stamp)
            if tombstone.ends_at(self.lifetimes.ttl_ms) < wall_ms + LIFE_MS_MIN:
                self._admission.store_tombstone(tombstone, wall_ms)
            else:
                self._admission.store_tombstone(tombstone, min(record.time_stamp, wall_ms))
