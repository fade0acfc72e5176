"""Keep the index up to date, copy its plans, fire them, withdraw false alarms, and erase retracted texts.

No I/O and no clock. A driver calls `tick` when `wait_s` has passed or `on_change` is called, and passes the
result to the engine.
"""

from collections.abc import Callable, Iterable, Sequence
from math import inf

from cluster.engine.contacts import Contacts
from cluster.protocol.engine_io import Now, Probe
from eventbus import Event, EventBus, RecordStored
from node.admission import Admission, PostResult, Submission
from node.series import firing, order
from node.series.carriers import Carrier, Carriers
from node.series.plan import LIFE_MS_MIN, Lifetimes, Plan, draft_of, message_of, read_plan
from node.series.plan_index import PlanIndex, size_of
from node.series.values import Values
from storage import Store, candidates_of
from validator import ExtendedRecord, Record
from validator.series import PLAN_PREFIX, follows_from_plan, is_planned, name_of, rank_of

# Records stored in one tick: a few milliseconds.
TICK_RECORDS = 100

# While a plan is due and peers are awaited.
POLL_S = 0.1

# Bounds the delay when the wall clock jumps forward.
WAIT_S_MAX = 5.0

# After the store has refused a record.
RETRY_MS = 5_000

_LOAD_RECORDS = 10_000


class Scheduler:
    """Hooks itself into `admission` and `bus`.

    Args:
        expired: plans from the journal that the store no longer holds.

    Attributes:
        totals: messages since the start: `fired` here, `withdrawn` as false, and `missed` because their life
            was over when they could first be stored.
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
    ) -> None:
        self.index = PlanIndex()
        self.carriers = Carriers(ttl_ms)
        self.lifetimes = Lifetimes(ttl_ms)
        self.totals = dict.fromkeys(("fired", "withdrawn", "missed"), 0)
        self.on_change: Callable[[], None] = lambda: None
        self._store = store
        self._admission = admission
        self._values = values
        self._wall_ms = wall_ms
        self._false: list[Record] = []  # stored messages that are to be withdrawn
        limits = store.statistics()
        self._names_max, self._size_max = limits.records_max, limits.bytes_max
        self._is_crowded = False  # `filter_incoming` has had to leave out a plan
        self._held_s = inf
        self._wake_ms = inf  # when the driver calls `tick` anyway
        self._load(expired)
        bus.listen(self._on_events)
        admission.filter_incoming = self.filter_incoming
        admission.series_order.sources.append(self._newest_ms)

    # --- records ----------------------------------------------------------------------------------------

    def filter_incoming(self, records: list[Record], wall_ms: int) -> list[Record]:
        """Note what a peer sent, even if the store is full. Return it without the false alarms."""
        others = [
            r for r in records if type(r) is ExtendedRecord and not self._note_plan(r, wall_ms, offered=True)
        ]
        false = [record for record in others if self.is_false(record)]
        for record in false:
            self._withdraw(record, wall_ms)
        if self.index:
            for record in others:
                self._note_other(record, wall_ms)
        return [record for record in records if record not in false] if false else records

    def is_false(self, record: Record) -> bool:
        """Whether this is a message whose plan was surely replaced before it was due."""
        if not is_planned(record):
            return False
        name, planned = name_of(record), rank_of(record)[0]
        # After a failover, two nodes may have planned one message. The repeat is no renewal.
        evidence, member = self.index.evidence(name), self._values.last_member(name)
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
                if (self.index or record.id[0] == ".") and not self._note_plan(record, self._wall_ms()):
                    self._note_other(record, self._wall_ms())

    def _note_plan(self, record: Record, wall_ms: int, *, offered: bool = False) -> bool:
        """Return whether the record is a plan. One that is only `offered` may not fit into the store."""
        plan = read_plan(record)
        if plan is None:
            return False
        if offered and not self._has_room(plan):
            self._is_crowded = True
            return True
        if self._adopt(plan, wall_ms, held_ms=record.time_stamp) and plan.raw:
            # What ends a plan can arrive before it.
            for other in (self._store.get(plan.id, wall_ms), self._values.last_member(plan.name)):
                if other is not None:
                    self._note_other(other, wall_ms)
        if plan.raw:
            self.carriers.add(record, plan, wall_ms, is_doomed=self._is_leftover(record, plan, wall_ms))
            self._wake_to_erase()
        return True

    def _is_leftover(self, record: Record, plan: Plan, wall_ms: int) -> bool:
        """Whether a carrier arrives after its message was retracted, or may have been.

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
        if self.carriers.doomed:
            self.on_change()

    def _has_room(self, plan: Plan) -> bool:
        """Beyond the store's limits, the index grows only by plans that the store takes."""
        old = self.index.get(plan.name)
        if old is not None and size_of(plan) <= size_of(old):
            return True
        return len(self.index) < self._names_max and self.index.size < self._size_max

    def _note_other(self, record: Record, wall_ms: int) -> None:
        if record.is_tombstone:
            if plan := self.index.with_message(record.id):
                self._retracted(plan, wall_ms)
            self.carriers.retract(record.id)
            self._wake_to_erase()
            return
        if not order.replaces_plans(record) or (plan := self.index.get(name_of(record))) is None:
            return
        rank_ms = rank_of(record)[0]
        if record.id == plan.id and is_planned(record):
            self._sent(plan, wall_ms)
        elif rank_ms >= plan.planned and plan.id:
            self._replaced(plan, rank_ms, wall_ms)

    def _retracted(self, plan: Plan, wall_ms: int) -> None:
        self._adopt(order.retracted(plan), wall_ms)

    def _replaced(self, plan: Plan, rank_ms: int, wall_ms: int) -> None:
        self._adopt(order.replaced(plan.name, plan, rank_ms), wall_ms)

    def _sent(self, plan: Plan, wall_ms: int) -> None:
        # The message gets a head start: a node that had only the empty plan would never fire.
        if self._adopt(order.sent(plan), wall_ms):
            self.index.copies.set(plan.name, wall_ms + self.lifetimes.first_ms // 2)

    def _adopt(self, plan: Plan, wall_ms: int, held_ms: int | None = None) -> bool:
        """Take the plan if it is the newest. `held_ms` is the stamp of the record that it came in."""
        if not plan.id:
            self.carriers.cancel(plan.name, plan.planned)
            self._wake_to_erase()
        old = self.index.get(plan.name)
        if old is not None and not order.outranks(plan, old):
            return False
        copy_ms = wall_ms if held_ms is None else self._next_copy_ms(plan, held_ms)
        self.index.put(plan, copy_ms)
        if old is not None and old.id and order.disproves(plan, old.planned, old.due_at):
            message = self._store.get(old.id, wall_ms)
            if message is not None and self.is_false(message):
                self._false.append(message)
        if self._false or min(copy_ms, plan.due_at if plan.raw else inf) < self._wake_ms:
            self.on_change()
        return True

    def _newest_ms(self, name: str) -> int:
        plan = self.index.get(name)
        return 0 if plan is None else plan.planned

    def _load(self, expired: Iterable[Record]) -> None:
        candidates, seq, wall_ms = candidates_of(self._store), 0, self._wall_ms()
        # At time 0 nothing has expired.
        while arrived := candidates(seq, 0, _LOAD_RECORDS, prefixes=(PLAN_PREFIX,)):
            for _, record in arrived:
                self._note_plan(record, wall_ms)
            seq = arrived[-1][0]
        for record in expired:
            self._note_plan(record, wall_ms)

    # --- time -------------------------------------------------------------------------------------------

    def wait_s(self, now: Now) -> float:
        """Return when to call `tick` again; infinity without plans."""
        due, copy = self.index.due.first(), self.index.copies.first()
        if copy is None:
            self._wake_ms = inf
            return inf
        is_busy = self._false or self.carriers.doomed
        wait_s = 0.0 if is_busy else min(max(copy[0] - now.wall_ms, 0) / 1000, WAIT_S_MAX)
        if due is not None:
            is_held = self._held_s < inf
            wait_s = min(wait_s, POLL_S if is_held else max(due[0] - now.wall_ms, 0) / 1000)
        if self._admission.clock_error(now.wall_ms):
            wait_s = WAIT_S_MAX
        self._wake_ms = now.wall_ms + wait_s * 1000
        return wait_s

    def tick(self, contacts: Contacts, now: Now) -> Probe | None:
        if self._admission.clock_error(now.wall_ms):
            return None
        while self._false:
            self._withdraw(self._false.pop(), now.wall_ms)
        self._copy_due(now.wall_ms)  # first, so that an empty plan is saved before the old ones are erased
        for _ in range(min(len(self.carriers.doomed), TICK_RECORDS)):
            self._erase(self.carriers.doomed.popleft(), now.wall_ms)
        if self._first_due(now.wall_ms) is not None:
            self._held_s = max(min(self._held_s, now.s), contacts.awake_s)
            if firing.is_informed(contacts, now, self._held_s):
                self._fire_due(firing.horizon_ms(contacts, now), now.wall_ms)
        plan = self._first_due(now.wall_ms)
        if plan is None:
            self._held_s = inf
        due_at = None if plan is None else plan.due_at
        return firing.probe(contacts, now, due_at, min(self._held_s, now.s)) if self.index.due else None

    def store(self, plan: Plan, wall_ms: int) -> Submission:
        """Store the record that carries the plan at this time."""
        number = self.lifetimes.copy_at(plan, wall_ms)
        return self._admission.store_own(*draft_of(plan, number, self.lifetimes), wall_ms)

    def _first_due(self, by_ms: int) -> Plan | None:
        first = self.index.due.first()
        return None if first is None or first[0] > by_ms else self.index.get(first[1])

    def _fire_due(self, horizon_ms: int, wall_ms: int) -> None:
        for _ in range(TICK_RECORDS):
            if (plan := self._first_due(horizon_ms)) is None:
                return
            self._fire(plan, wall_ms)
            self._held_s = inf

    def _fire(self, plan: Plan, wall_ms: int) -> None:
        submission = self._admission.store_own(*message_of(plan), wall_ms)
        if submission.result is PostResult.FULL:
            self.index.due.set(plan.name, wall_ms + RETRY_MS)
            return
        self.totals["fired"] += submission.result is PostResult.STORED
        self.totals["missed"] += submission.result in (PostResult.REFUSED, PostResult.CONFLICT)
        self._sent(plan, wall_ms)

    def _copy_due(self, wall_ms: int) -> None:
        for _ in range(TICK_RECORDS):
            first = self.index.copies.first()
            if first is None or first[0] > wall_ms or (plan := self.index.get(first[1])) is None:
                return
            if wall_ms >= self.lifetimes.end_ms(plan):
                self.index.drop(plan.name)
                self.carriers.drop(plan.name)
            else:
                self._copy(plan, wall_ms)

    def _copy(self, plan: Plan, wall_ms: int) -> None:
        is_full = self.store(plan, wall_ms).result is PostResult.FULL
        next_ms = wall_ms + RETRY_MS if is_full else self._next_copy_ms(plan, wall_ms)
        self.index.copies.set(plan.name, next_ms)

    def _next_copy_ms(self, plan: Plan, after_ms: int) -> int:
        lifetimes = self.lifetimes
        return min(lifetimes.copy_ms(plan, lifetimes.copy_at(plan, after_ms) + 1), lifetimes.end_ms(plan))

    def _erase(self, carrier: Carrier, wall_ms: int) -> None:
        """With the carrier's time stamp, all nodes make the same tombstone, and it ends when a copy would."""
        tombstone = Record.of(carrier.id, "", "", carrier.time_stamp)
        is_old = tombstone.ends_at(self.lifetimes.ttl_ms) < wall_ms + LIFE_MS_MIN
        self._admission.withdraw(tombstone, wall_ms if is_old else min(carrier.time_stamp, wall_ms))

    def _withdraw(self, message: Record, wall_ms: int) -> None:
        self.totals["withdrawn"] += self._admission.withdraw(message, wall_ms)
