"""Keep the index up to date, copy its plans, fire them, retract false alarms, and erase retracted texts.

No I/O and no clock. A driver calls `tick` when `wait_s` has passed or `on_change` is called, and passes the
result to the engine.
"""

from collections.abc import Callable, Iterable, Sequence
from math import inf

from cluster.engine.contacts import Contacts
from cluster.protocol.engine_io import Now, Probe
from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.table import RegistryTable
from eventbus import Event, EventBus, RecordStored
from node.admission import Admission, PostResult, Submission
from node.checks.checks import RETRY_MS, Checks
from node.plans import firing, order
from node.plans.index import PlanIndex, size_of
from node.plans.plan import LIFE_MS_MIN, Lifetimes, Plan, draft_of, message_of, read_plan
from node.plans.records import PlanRecord, PlanRecords
from node.series.values import Values
from storage import Store, candidates_of
from validator import ExtendedRecord, Record
from validator.series import (
    PLAN_PREFIX,
    ending_of,
    follows_from_plan,
    is_notice,
    is_planned,
    name_of,
    rank_of,
)

# Each step of a tick stores at most this many records, which takes a few milliseconds.
TICK_RECORDS = 100

# The time between ticks while a plan is due but the node still waits for its peers.
POLL_S = 0.1

# The longest sleep while there are plans. It bounds the delay when the wall clock jumps forward.
WAIT_S_MAX = 5.0

_LOAD_RECORDS = 10_000


class Scheduler:
    """Moves the plans of one node through their states. It hooks itself into `admission` and `bus`.

    Args:
        expired: plans from the journal that the store no longer holds.
        registry, write: for `Checks`. Without them, no check is defined.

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
        ttl_ms: int,
        wall_ms: Callable[[], int],
        expired: Iterable[Record] = (),
        registry: RegistryTable | None = None,
        write: Callable[[Sequence[RegistryEntry]], None] = lambda entries: None,
    ) -> None:
        registry = RegistryTable() if registry is None else registry
        self.index = PlanIndex()
        self.checks = Checks(registry, write, store, admission, self.index, ttl_ms)
        self.plan_records = PlanRecords(ttl_ms)
        self.lifetimes = Lifetimes(ttl_ms)
        self.totals = dict.fromkeys(("fired", "withdrawn", "missed"), 0)
        self.on_change: Callable[[], None] = lambda: None
        self._store = store
        self._admission = admission
        self._values = values
        self._wall_ms = wall_ms
        self._false: list[Record] = []  # stored messages that are to be retracted
        limits = store.statistics()
        self._names_max, self._size_max = limits.records_max, limits.bytes_max
        self._is_loading = False
        self._is_crowded = False  # `filter_incoming` has had to leave out a plan
        self._held_s = inf  # since when a plan has been due without any firing; infinity if none is
        self._wake_ms = inf  # when the driver calls `tick` anyway
        values.takes_values = self.checks.takes_values
        self.on_entries(list(registry))
        self._load(expired)
        bus.listen(self._on_events)
        admission.filter_incoming = self.filter_incoming
        admission.series_order.sources.append(self._newest_ms)

    # --- records ----------------------------------------------------------------------------------------

    def on_entries(self, entries: Sequence[RegistryEntry]) -> None:
        """Call this with the entries of the registry that have changed."""
        for name in self.checks.follow([entry.key for entry in entries], self._wall_ms()):
            self._find_false(name)
        self._wake_for_checks()

    def filter_incoming(self, records: list[Record], wall_ms: int) -> list[Record]:
        """Note a peer's records, even if the store is full. Return them without the false alarms."""
        others = [
            r for r in records if type(r) is ExtendedRecord and not self._note_plan(r, wall_ms, offered=True)
        ]
        false = [record for record in others if self.is_false(record)]
        for record in false:
            self._retract_false(record, wall_ms)
        if self.index or self.checks:
            for record in others:
                self._note_other(record, wall_ms)
        return [record for record in records if record not in false] if false else records

    def is_false(self, record: Record) -> bool:
        """Whether this is a message whose plan was surely replaced before it was due."""
        if not is_planned(record):
            return False
        name, planned = name_of(record), rank_of(record)[0]
        # After a failover, two nodes may have planned the same message. The second plan is no renewal of the
        # first, so evidence with the message's own id does not count.
        evidence, member = self.index.evidence(name), self._values.last_member(name)
        if (report := self.checks.last_plan(name, self._wall_ms())) is not None:
            # Only a report disproves the alarm of a check. A message for later is judged like any other.
            if is_notice(record):
                evidence, member = [plan for plan in evidence if plan.expects], None
            evidence.append(report)
        elif member is not None and ending_of(member) and self.checks.was_ended(name) and is_notice(record):
            member = None  # if that delete has ended the check, it has also left an empty plan
        if any(p.id != record.id and order.disproves(p, planned, record.time_stamp) for p in evidence):
            return True
        return (
            member is not None and member.id != record.id and planned < rank_of(member)[0] < record.time_stamp
        )

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if type(event) is RecordStored and type(event.record) is ExtendedRecord:
                if event.source and not self._is_crowded:
                    continue  # `filter_incoming` has noted it
                record = event.record
                if (self.index or self.checks or record.id[0] == ".") and not self._note_plan(
                    record, self._wall_ms()
                ):
                    self._note_other(record, self._wall_ms(), is_own=not event.source)

    def _note_plan(self, record: Record, wall_ms: int, *, offered: bool = False) -> bool:
        """Note the plan in a record, and return whether there is one.

        An `offered` record comes from a peer and is not stored yet. If the index has no room for it, it is
        noted only when the store has taken it.
        """
        plan = read_plan(record)
        if plan is None:
            return False
        if offered and not self._has_room(plan):
            self._is_crowded = True
            return True
        if self._adopt(plan, wall_ms, held_ms=record.time_stamp) and not self._is_loading:
            self._note_earlier(plan, wall_ms)
        if plan.raw:
            self.plan_records.add(record, plan, wall_ms, is_leftover=self._is_leftover(record, plan, wall_ms))
            self._wake_to_erase()
        return True

    def _note_earlier(self, plan: Plan, wall_ms: int) -> None:
        """The message, its tombstone or a newer value may have arrived before the plan that it ends."""
        if plan.raw:
            for other in (self._store.get(plan.id, wall_ms), self._values.last_member(plan.name)):
                if other is not None:
                    self._note_other(other, wall_ms)

    def _is_leftover(self, record: Record, plan: Plan, wall_ms: int) -> bool:
        """Whether a plan's record arrives after its message was retracted, or may have been.

        A node that was away copies its plan before it hears the news. By then the tombstones may have
        expired, and a new plan may have replaced the cancel. So no copy of a finished plan is kept.
        """
        if (message := self._store.get(plan.id, wall_ms)) is not None and message.is_tombstone:
            return True
        newest, ttl_ms = self.index.get(plan.name), self.lifetimes.ttl_ms
        if newest is None or not follows_from_plan(record) or record.ends_at(ttl_ms) <= wall_ms:
            return False
        return newest.planned > plan.planned or (not newest.raw and plan.due_at + ttl_ms <= wall_ms)

    def _wake_to_erase(self) -> None:
        if self.plan_records.to_erase:
            self.on_change()

    def _wake_for_checks(self) -> None:
        if self.checks.drafts or ((first := self.checks.due.first()) and first[0] < self._wake_ms):
            self.on_change()

    def _has_room(self, plan: Plan) -> bool:
        """Whether the index may take a plan that is only offered.

        The index has the limits of the store. Beyond them it grows only by plans that the store takes, so
        peers cannot make it grow without bound.
        """
        old = self.index.get(plan.name)
        if old is not None and size_of(plan) <= size_of(old):
            return True
        return len(self.index) < self._names_max and self.index.size < self._size_max

    def _note_other(self, record: Record, wall_ms: int, *, is_own: bool = False) -> None:
        """End the plan, if any, that this tombstone, message, value or delete affects.

        Only the node that has taken it from a client (`is_own`) ends a check, so that there is one notice.
        """
        if record.is_tombstone:
            if plan := self.index.with_message(record.id):
                # This node also makes a tombstone when a later report proves the alarm false.
                if is_own and plan.expects and plan.planned >= self._newest_report_ms(plan.name):
                    self._interrupt(plan.name, record, "its alarm was retracted", wall_ms)
                self._retracted(plan, wall_ms)
            self.plan_records.retract(record.id)
            self._wake_to_erase()
            return
        if not order.replaces_plans(record):
            return
        name, rank_ms, is_message = name_of(record), rank_of(record)[0], is_planned(record)
        status = None if is_message else self.checks.status(name, wall_ms)
        if status is not None and (rank_ms >= status.report.planned or status.fault):
            if report := self.checks.plan_for(record, status, wall_ms):
                self._adopt(report, wall_ms, held_ms=None if is_own else report.planned)
            elif is_own:
                cause = "a notification was deleted" if ending_of(record) else "a value was posted"
                self._interrupt(name, record, f"{cause} under its name", wall_ms)
        if (plan := self.index.get(name)) is None or not plan.id:
            return
        if not is_message and plan.expects and self.checks.takes_values(name):
            return  # until the registry is saved, only this plan has the report on the disk
        if is_message and (record.id == plan.id or (plan.expects and rank_ms == plan.planned)):
            self._sent(plan, wall_ms)
        elif rank_ms >= plan.planned:
            # The plan of a message may still come. It must then outrank this one, or its name is not late.
            self._replaced(plan, max(rank_ms - is_message, plan.planned), wall_ms)

    def _interrupt(self, name: str, record: Record, cause: str, wall_ms: int) -> None:
        if status := self.checks.status(name, wall_ms):
            self.checks.warn(record, self.checks.interrupt(status, cause, wall_ms))
            self._wake_for_checks()

    def _retracted(self, plan: Plan, wall_ms: int) -> None:
        self._adopt(order.retracted(plan), wall_ms)

    def _replaced(self, plan: Plan, rank_ms: int, wall_ms: int) -> None:
        self._adopt(order.replaced(plan.name, plan, rank_ms), wall_ms)

    def _sent(self, plan: Plan, wall_ms: int) -> None:
        # The empty plan is stored later, so that the message spreads first. A node that got only the empty
        # plan would neither have the message nor fire it.
        if self._adopt(order.sent(plan), wall_ms):
            self.index.copies.set(plan.name, wall_ms + self.lifetimes.first_ms // 2)

    def _adopt(self, plan: Plan, wall_ms: int, held_ms: int | None = None) -> bool:
        """Make the plan that of its name if it outranks the present one. Return whether it did.

        `held_ms` is the time stamp of the record that the plan came in. It is None if this node has derived
        the plan, which then has no record yet and is due to be stored.
        """
        if not plan.id:
            self.plan_records.cancel(plan.name, plan.planned)
            self._wake_to_erase()
        old = self.index.get(plan.name)
        if plan.expects:
            self._note_report(plan, wall_ms)
        if old is not None and not order.outranks(plan, old):
            return False
        copy_ms = wall_ms if held_ms is None else self._next_copy_ms(plan, held_ms)
        self.index.put(plan, copy_ms)
        if old is not None and old.id and order.disproves(plan, old.planned, old.due_at):
            message = self._store.get(old.id, wall_ms)
            if message is not None and self.is_false(message):
                self._false.append(message)
        # After a suspend, `_wake_ms` has passed although the driver still sleeps.
        if self._false or min(copy_ms, plan.due_at if plan.raw else inf) < max(self._wake_ms, wall_ms + 1):
            self.on_change()
        return True

    def _note_report(self, plan: Plan, wall_ms: int) -> None:
        self.checks.note_plan(plan, wall_ms)
        self._find_false(plan.name)
        self._wake_for_checks()

    def _find_false(self, name: str) -> None:
        """Queue the newest alarms and reminders of a check, as far as its report disproves them."""
        for record in self._values.newest_messages(name):
            if not self.is_false(record):
                return
            self._false.append(record)
            self.on_change()

    def _newest_ms(self, name: str) -> int:
        plan = self.index.get(name)
        return max(0 if plan is None else plan.planned, self._newest_report_ms(name))

    def _newest_report_ms(self, name: str) -> int:
        plan = self.checks.last_plan(name, self._wall_ms())
        return 0 if plan is None else plan.planned

    def _load(self, expired: Iterable[Record]) -> None:
        candidates, seq, wall_ms = candidates_of(self._store), 0, self._wall_ms()
        self._is_loading = True
        for record in expired:
            self._note_plan(record, wall_ms)
        # Asking for time 0 also yields the records that have expired but are still in the store.
        while arrived := candidates(seq, 0, _LOAD_RECORDS, prefixes=(PLAN_PREFIX,)):
            for _, record in arrived:
                self._note_plan(record, wall_ms)
            seq = arrived[-1][0]
        self._is_loading = False
        for plan in list(self.index.under("")):
            self._note_earlier(plan, wall_ms)

    # --- time -------------------------------------------------------------------------------------------

    def wait_s(self, now: Now) -> float:
        """Return when to call `tick` again; infinity without plans and checks."""
        due_ms, copy = self._first_due_ms(), self.index.copies.first()
        is_busy = self._false or self.plan_records.to_erase or self.checks.may_post(now.wall_ms)
        if copy is None and due_ms is None and not (is_busy or self.checks.drafts):
            self._wake_ms = inf
            return inf
        copy_s = max(copy[0] - now.wall_ms, 0) / 1000 if copy else inf
        wait_s = 0.0 if is_busy else min(copy_s, WAIT_S_MAX)
        if due_ms is not None:
            is_held = self._held_s < inf
            wait_s = min(wait_s, POLL_S if is_held else max(due_ms - now.wall_ms, 0) / 1000)
        if self._admission.clock_error(now.wall_ms):
            wait_s = WAIT_S_MAX
        self._wake_ms = now.wall_ms + wait_s * 1000
        return wait_s

    def tick(self, contacts: Contacts, now: Now) -> Probe | None:
        """Retract, copy, erase and fire what is due. Return what to ask the peers, if anything."""
        if self._admission.clock_error(now.wall_ms):
            return None
        while self._false:
            self._retract_false(self._false.pop(), now.wall_ms)
        self._copy_due(now.wall_ms)  # first, so that an empty plan is saved before the old ones are erased
        for _ in range(min(len(self.plan_records.to_erase), TICK_RECORDS)):
            self._erase(self.plan_records.to_erase.popleft(), now.wall_ms)
        self.checks.post(now.wall_ms)
        if self._first_due_ms(now.wall_ms) is not None:
            self._held_s = max(min(self._held_s, now.s), contacts.awake_s)
            if firing.is_informed(contacts, now, self._held_s):
                self._fire_due(firing.horizon_ms(contacts, now), now.wall_ms)
        if (due_at := self._first_due_ms(now.wall_ms)) is None:
            self._held_s = inf
        has_timers = self.index.due or self.checks.due
        return firing.probe(contacts, now, due_at, min(self._held_s, now.s)) if has_timers else None

    def store(self, plan: Plan, wall_ms: int) -> Submission:
        """Store the plan's first record, or the copy that is due at this time."""
        number = self.lifetimes.copy_at(plan, wall_ms)
        return self._admission.store_own(*draft_of(plan, number, self.lifetimes), wall_ms)

    def forget(self, name: str) -> None:
        self.index.drop(name)
        self.plan_records.drop(name)

    def _first_due_ms(self, by_ms: float = inf) -> int | None:
        firsts = self.index.due.first(), self.checks.due.first()
        return min((first[0] for first in firsts if first and first[0] <= by_ms), default=None)

    def _fire_due(self, horizon_ms: int, wall_ms: int) -> None:
        results = self.checks.ring(horizon_ms, wall_ms, TICK_RECORDS)
        self.totals["fired"] += results.count(PostResult.STORED)
        self.totals["missed"] += results.count(PostResult.REFUSED)
        if results:
            self._held_s = inf
        for _ in range(TICK_RECORDS):
            first = self.index.due.first()
            if first is None or first[0] > horizon_ms or (plan := self.index.get(first[1])) is None:
                return
            self._fire(plan, wall_ms)
            self._held_s = inf

    def _fire(self, plan: Plan, wall_ms: int) -> None:
        is_paused = self.checks.pauses.until(plan.name, wall_ms)
        if self.checks.owns(plan) or (is_paused and self.checks.take_over(plan, wall_ms)):
            self.index.due.clear(plan.name)
            return
        submission = self._admission.store_own(*message_of(plan), wall_ms)
        if submission.result is PostResult.FULL:
            self.index.due.set(plan.name, wall_ms + RETRY_MS)
            return
        if submission.result is PostResult.REFUSED and self.checks.take_over(plan, wall_ms):
            self.index.due.clear(plan.name)
            return
        self.totals["fired"] += submission.result is PostResult.STORED
        self.totals["missed"] += submission.result in (PostResult.REFUSED, PostResult.CONFLICT)
        self._sent(plan, wall_ms)

    def _copy_due(self, wall_ms: int) -> None:
        for _ in range(TICK_RECORDS):
            first = self.index.copies.first()
            if first is None or first[0] > wall_ms or (plan := self.index.get(first[1])) is None:
                return
            if wall_ms < self.lifetimes.end_ms(plan):
                self._copy(plan, wall_ms)
            elif plan.raw and plan.expects and plan.due_at <= wall_ms and not self.checks.owns(plan):
                self.index.copies.set(plan.name, wall_ms + RETRY_MS)  # until `_fire` has defined its check
            else:
                self.forget(plan.name)

    def _copy(self, plan: Plan, wall_ms: int) -> None:
        is_full = self.store(plan, wall_ms).result is PostResult.FULL
        next_ms = wall_ms + RETRY_MS if is_full else self._next_copy_ms(plan, wall_ms)
        self.index.copies.set(plan.name, next_ms)

    def _next_copy_ms(self, plan: Plan, after_ms: int) -> int:
        lifetimes = self.lifetimes
        return min(lifetimes.copy_ms(plan, lifetimes.copy_at(plan, after_ms) + 1), lifetimes.end_ms(plan))

    def _erase(self, held: PlanRecord, wall_ms: int) -> None:
        """Replace a plan's record with a tombstone.

        The tombstone takes the record's time stamp, so all nodes make the same one, and it expires when a
        copy would. If it would then expire too soon to reach every node, it takes the present time.
        """
        tombstone = Record.of(held.id, "", "", held.time_stamp)
        is_old = tombstone.ends_at(self.lifetimes.ttl_ms) < wall_ms + LIFE_MS_MIN
        self._admission.store_tombstone(tombstone, wall_ms if is_old else min(held.time_stamp, wall_ms))

    def _retract_false(self, message: Record, wall_ms: int) -> None:
        self.totals["withdrawn"] += self._admission.store_tombstone(message, wall_ms)
