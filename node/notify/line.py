"""One node's part in serving one rule. No I/O and no clock."""

from collections import deque
from collections.abc import Collection, Sequence
from heapq import nsmallest
from math import inf
from typing import Final, Literal, NamedTuple

from msgspec.structs import replace

from cluster.engine.contacts import Contacts
from cluster.pacing import backoff_s
from cluster.protocol.engine_io import Now
from node.admission import Admission, PostResult, is_reserved
from node.checks.checks import Checks
from node.delivery.failure import Failure
from node.notify import flood, notes
from node.notify.backlog import Backlog, Item
from node.notify.message import Message, own_message, summary
from node.notify.notes import Ask, Note, Receipt, Ticket
from node.notify.rule import Rule
from node.plans import firing
from node.plans.plan import Draft
from storage import Store, candidates_of

# After the line has changed, the new sender waits so long for receipts and tickets that are on their way.
SETTLE_S: Final = 1.0
# The longest wait for comparisons and steady links.
HELD_S_MAX: Final = 60.0
# A full node sends out of turn if no receipt has come for so long, times the number of nodes before it.
TURN_S: Final = 30.0

BACKOFF: Final = (1.0, 60.0, 2.0)
RETRY_AFTER_S_MAX: Final = 6 * 3_600.0
# The time to resolve and connect. It is short at first, so that a node without a route soon gives way, but
# it is longer than the client's wait for one address of a name.
CONNECT_S, PATIENT_CONNECT_S = 2.5, 15.0

# A node answers no older request for a test.
TEST_MS: Final = 90_000
PRUNE_S: Final = 600.0
READ_RECORDS: Final = 1_000
_SUMMARY_LINES_MAX: Final = 100


class Parts(NamedTuple):
    """What a line uses of its node. `node` is that node's id, in hex."""

    node: str
    name: str
    cluster: str
    store: Store
    admission: Admission
    checks: Checks
    ttl_ms: int


class Surroundings(NamedTuple):
    """Attributes:
    reached: the ids of the other nodes that run, in hex.
    is_away: this node is not watched, knows watched members, and reaches none of them.
    """

    contacts: Contacts
    reached: Collection[str]
    is_ready: bool
    is_away: bool


class Job(NamedTuple):
    """One request. The driver must answer it with `Line.done`."""

    message: Message
    connect_s: float
    items: Sequence[Item] = ()
    lane: str = ""
    test: str = ""


class LineView(NamedTuple):
    """`nodes` has the name and the last error of each node in line, with the sender first."""

    state: Literal["up", "failing"]
    sender: str
    nodes: list[tuple[str, str]]
    waiting: int
    last_success: int | None
    last_error: str
    last_error_at: int | None


class Line:
    """Attributes:
    cannot_send: why this node takes no ticket, if so.
    is_behind: `read` has not reached the end of the store.
    is_held: since the last `tick`, something waits for a comparison.
    """

    def __init__(self, key: str, rule: Rule, parts: Parts, cannot_send: str) -> None:
        self.key, self.rule, self.cannot_send = key, rule, cannot_send
        self.backlog = Backlog(rule, parts.store, parts.checks, parts.ttl_ms)
        self.is_busy = self.is_held = False
        self.is_behind = True
        self._parts = parts
        self._seq = 0
        self._tickets: dict[str, Ticket] = {}  # the latest of each node
        self._line: list[Ticket] = []
        self._heats = {lane: flood.Heat(lane) for lane in flood.GAP_MS_MAX}
        self._success_ms = 0
        self._failure: Ticket | None = None  # the latest of any node
        self._retry_ms = 0
        self._asked = deque[str](maxlen=8)
        self._tests: dict[str, dict[str, str | None]] = {}  # this node's, by id and node
        self._unstored = deque[Draft]()
        self._failures = 0
        self._blames_item = False  # the last failure was that of an item that is set back
        self._awake_s = self._not_before_s = self._settled_s = self._pruned_s = -inf
        self._held_s = inf
        self._stalled_s = inf  # since when another node should have sent
        self._empty_ms: int | None = None  # since when no node has been in line

    # --- reading ----------------------------------------------------------------------------------------

    def read(self, now: Now) -> None:
        """Take in the next arrivals of the store."""
        store, prefix = self._parts.store, notes.prefix_of(self.key)
        arrived = candidates_of(store)(self._seq, now.wall_ms, READ_RECORDS, floor_ms=self.rule.created)
        for _, record in arrived:
            if not is_reserved(record):
                if record.time_stamp >= self.rule.created:
                    self.backlog.note_record(record, now)
            elif record.id.startswith(prefix) and (note := notes.read_note(record)):
                self._note(note, record.time_stamp, now)
        self.is_behind = len(arrived) == READ_RECORDS
        self._seq = arrived[-1][0] if self.is_behind else store.statistics().seq

    def _note(self, note: Note, time_stamp: int, now: Now) -> None:
        if isinstance(note, Ask):
            if self._parts.node in note.nodes and now.wall_ms < time_stamp + TEST_MS:
                self._asked.append(note.id)
            return
        if note.test in self._tests:
            self._tests[note.test][note.node] = note.error if isinstance(note, Ticket) else ""
        if isinstance(note, Receipt):
            self.backlog.note_receipt(note, time_stamp, now)
            self._success_ms = max(self._success_ms, note.at)
            if note.node != self._parts.node:
                self._stalled_s = inf
            if note.lane in self._heats:
                self._heats[note.lane] = max(
                    self._heats[note.lane], flood.Heat(note.lane, note.at, note.heat)
                )
            return
        if (held := self._tickets.get(note.node)) is None or held.issued < note.issued:
            self._tickets[note.node] = note
        if note.error and (self._failure is None or self._failure.failed_at < note.failed_at):
            self._failure = note
        self._retry_ms = max(self._retry_ms, note.retry_at)

    def _write(self, note: Note, now: Now, outlives_ms: int = 0) -> None:
        """The note counts on this node at once, even if the store has no room for it yet."""
        time_stamp = max(now.wall_ms, self.rule.created, outlives_ms)
        if not isinstance(note, Ask):  # `read` notes each again, which changes nothing for the others
            self._note(note, time_stamp, now)
        self._unstored.append(notes.draft_of(self.key, note, time_stamp))
        self._store_notes(now)

    def _store_notes(self, now: Now) -> None:
        store_own = self._parts.admission.store_own
        while self._unstored and store_own(*self._unstored[0], now.wall_ms).result is not PostResult.FULL:
            self._unstored.popleft()

    # --- for clients ------------------------------------------------------------------------------------

    @property
    def is_needed(self) -> bool:
        """Whether a failure holds up alerts. Otherwise nothing is tried again, so it would never end."""
        return bool(self.backlog) or not self._line

    def failing_since(self) -> int | None:
        failure = self._failure
        if failure is None or failure.failed_at <= self._success_ms:
            return self._empty_ms
        # All nodes send a test at once, and a failure usually takes longer than the successes.
        if failure.test and any(not ticket.error for ticket in self._line):
            return None
        return failure.failing_since

    def view(self, now: Now) -> LineView:
        nodes, failure = [(ticket.name, ticket.error) for ticket in self._line], self._failure
        error = failure.error if failure else ""
        if self._empty_ms is not None:
            error = self.cannot_send or "no node can send it"
        return LineView(
            "up" if self.failing_since() is None else "failing",
            nodes[0][0] if nodes else "",
            nodes,
            len(self.backlog),
            self._success_ms or None,
            error,
            failure.failed_at if failure else None,
        )

    def ask_test(self, now: Now) -> str:
        """Have each node in line send a test. Return the id for `test_results`."""
        ask = Ask(f"{self._parts.node[:8]}-{now.wall_ms}", tuple(ticket.node for ticket in self._line))
        self._tests = dict([*self._tests.items()][-7:]) | {ask.id: dict.fromkeys(ask.nodes)}
        self._write(ask, now)
        return ask.id

    def test_results(self, id: str) -> dict[str, str | None]:
        """Return each node's error by its name: empty after a success, and None before it has answered."""
        results: dict[str, str | None] = {}
        for node, error in self._tests.get(id, {}).items():
            name = self._tickets[node].name if node in self._tickets else node[:8]
            results[f"{name}-{node[:4]}" if name in results else name] = error
        return results

    # --- deciding ---------------------------------------------------------------------------------------

    def tick(self, around: Surroundings, now: Now, *, may_beat: bool) -> Job | None:
        """Return the request to make now, if any. Without `may_beat`, a heartbeat is held back."""
        self.is_held = False
        self._store_notes(now)
        if now.s >= self._pruned_s + PRUNE_S:
            self._prune(now)
        is_awake = around.is_ready and firing.is_awake(around.contacts, now)
        if around.contacts.awake_s != self._awake_s:  # others may have taken over during the pause
            self._awake_s = around.contacts.awake_s
            if self._parts.node in self._tickets:
                self._take_ticket(now)
        if is_awake and not self.is_behind and not self.cannot_send:
            self._keep_ticket(now)
        self._form_line(around, now, is_awake=is_awake)
        if self.is_busy or self.is_behind or not is_awake or self._parts.node not in self._tickets:
            return None
        job = self._test_job() if self._asked else self._next_job(around, now, may_beat=may_beat)
        self.is_busy = job is not None
        return job

    def wait_s(self, now: Now) -> float:
        """Return when a `tick` may give a job without a new record; 0 if that is known no better."""
        if self.backlog or self._asked or (self._parts.node not in self._tickets and not self.cannot_send):
            return 0.0
        return (self._success_ms + self.rule.every_ms - now.wall_ms) / 1000 if self.rule.every_ms else inf

    def done(self, job: Job, refusal: Failure | None, now: Now) -> None:
        self.is_busy = False
        if refusal is not None:
            self._failures += 1
            self._blames_item = False
            if job.items and not refusal.away:
                self.backlog.note_refusal(item := min(job.items, key=self.backlog.place_of))
                self._blames_item = self.backlog.is_set_back(item)
            self._not_before_s = now.s + backoff_s(self._failures, *BACKOFF)
            self._take_ticket(now, refusal, job.test)
            return
        self._failures, self._not_before_s = 0, -inf
        at = max(now.wall_ms, self._failure.failed_at + 1 if self._failure else 0)
        heat = 0.0
        if job.lane:  # the last sender's clock may be ahead, and only the latest heat counts
            at = max(at, self._heats[job.lane].at + 1)
            heat = self._heats[job.lane].now(at) + 1
        for start in range(0, max(len(job.items), 1), notes.RECEIPT_KEYS_MAX):
            items = job.items[start : start + notes.RECEIPT_KEYS_MAX]
            keys = b"".join(item.key for item in items)
            alarms = tuple((item.record.id, item.name, item.rank[0]) for item in items if item.is_alarm)
            receipt = Receipt(self._parts.node, at, keys, alarms[:1_000], job.lane, heat, job.test)
            self._write(receipt, now, max((item.time_stamp for item in items), default=0))
        if (own := self._tickets.get(self._parts.node)) is not None and own.error:
            self._copy_ticket(own, now)

    def _prune(self, now: Now) -> None:
        self._pruned_s, floor_ms = now.s, now.wall_ms - self._parts.ttl_ms
        self.backlog.prune(now.wall_ms)
        self._tickets = {node: ticket for node, ticket in self._tickets.items() if ticket.issued > floor_ms}

    def _keep_ticket(self, now: Now) -> None:
        own = self._tickets.get(self._parts.node)
        if own is None or (
            own.is_full != self._is_full() and (not own.is_full or now.wall_ms > own.issued + 60_000)
        ):
            self._take_ticket(now)
        elif now.wall_ms >= own.issued + self._parts.ttl_ms // 2:
            self._copy_ticket(own, now)

    def _is_full(self) -> bool:
        held = self._parts.store.statistics()
        return held.records >= held.records_max or held.bytes >= held.bytes_max - held.bytes_max // 256

    def _take_ticket(self, now: Now, refusal: Failure | None = None, test: str = "") -> None:
        at = max([now.wall_ms, *(ticket.issued + 1 for ticket in self._tickets.values())])
        ticket = Ticket(self._parts.node, self._parts.name, at, at, self._is_full(), test=test)
        if refusal is None:
            self._settled_s = now.s + SETTLE_S
        else:
            failed_at = max(at, self._success_ms + 1)
            pause_ms = round(min(refusal.pause_s, RETRY_AFTER_S_MAX) * 1000)
            ticket = replace(
                ticket,
                error=refusal.reason[:300],
                failed_at=failed_at,
                failing_since=self.failing_since() or failed_at,
                retry_at=now.wall_ms + pause_ms if pause_ms > 0 else 0,
            )
        self._write(ticket, now)

    def _copy_ticket(self, own: Ticket, now: Now) -> None:
        """An error must not outlive the receipt that has ended it."""
        copy = replace(own, issued=max(now.wall_ms, own.issued + 1))
        self._write(replace(copy, error="", test="") if own.failed_at < self._success_ms else copy, now)

    def _form_line(self, around: Surroundings, now: Now, *, is_awake: bool) -> None:
        own, before = self._parts.node, self._line[0].node if self._line else ""
        present = [ticket for node, ticket in self._tickets.items() if node == own or node in around.reached]
        self._line = sorted(present, key=lambda ticket: (ticket.is_full, ticket.taken, ticket.node))
        if before and before != own and before not in around.reached:
            self._settled_s = now.s + SETTLE_S
        is_empty = is_awake and not self.is_behind and not self._line
        self._empty_ms = (self._empty_ms or now.wall_ms) if is_empty else None

    def _connect_s(self) -> float:
        return CONNECT_S if len(self._line) > 1 and not self._failures else PATIENT_CONNECT_S

    def _test_job(self) -> Job:
        id = self._asked.popleft()
        text = f"This is a test of the rule {self.rule.name}, sent by {self._parts.name}."
        message = own_message(f"test-{id}-{self._parts.node[:8]}", text, "Dayfly")
        return Job(self._heartbeat(id) if self.rule.every_ms else message, PATIENT_CONNECT_S, test=id)

    def _heartbeat(self, id: object) -> Message:
        """The text is that of the alarm, for a service that posts it when no further heartbeat comes."""
        return Message(f"heartbeat-{id}", "", f"no word from {self._parts.cluster}", priority=4)

    def _next_job(self, around: Surroundings, now: Now, *, may_beat: bool) -> Job | None:
        firsts = [self.backlog.first(lane, now, is_away=around.is_away) for lane in self._heats]
        is_beat = may_beat and not around.is_away and 0 < self.rule.every_ms <= now.wall_ms - self._success_ms
        items = sorted((item for item in firsts if item is not None), key=self.backlog.place_of)
        if not self.rule.is_webhook:
            items = [item for item in items if self._heats[item.lane].allowed(now.wall_ms)]
        if not (is_beat or items) or now.wall_ms < self._retry_ms:
            self._held_s = self._stalled_s = inf
            return None
        if not self._has_turn(now):
            self._held_s = inf
            return None
        is_other = self._blames_item and items and not self.backlog.is_set_back(items[0])
        if now.s < self._settled_s or (now.s < self._not_before_s and not is_other):
            return None
        if not self._is_settled(around.contacts, now):
            return None
        if is_beat:
            return Job(self._heartbeat(self._success_ms), self._connect_s())
        if not self.rule.is_webhook:
            return self._job_for(items[0], around, now)
        if self.backlog.length_at_most(flood.OTHERS) > flood.BURST:
            items.sort(key=lambda item: (self.backlog.is_set_back(item), item.lane == flood.OTHERS))
        return Job(self.backlog.message_of(items[0]), self._connect_s(), items[:1])

    def _has_turn(self, now: Now) -> bool:
        """A full node cannot trust the line: it may lack tickets, and it stays behind nodes that fail."""
        place = [ticket.node for ticket in self._line].index(self._parts.node)
        self._stalled_s = min(self._stalled_s, now.s) if place and self._is_full() else inf
        return not place or now.s >= self._stalled_s + place * TURN_S

    def _is_settled(self, contacts: Contacts, now: Now) -> bool:
        is_steady = firing.links_are_steady(contacts, now)
        if is_steady and all(firing.is_compared(peer, contacts, now) for peer in contacts.peers):
            self._held_s = inf
            return True
        self._held_s = max(min(self._held_s, now.s), contacts.awake_s)
        self.is_held = now.s < self._held_s + HELD_S_MAX
        return not self.is_held

    def _job_for(self, first: Item, around: Surroundings, now: Now) -> Job:
        items = list(self.backlog.all_of(first.lane, now, is_away=around.is_away))
        if not self.backlog.is_set_back(first):
            items = [item for item in items if not self.backlog.is_set_back(item)]
        if len(items) <= self._heats[first.lane].allowed(now.wall_ms):
            return Job(self.backlog.message_of(first), self._connect_s(), (first,), first.lane)
        named = nsmallest(_SUMMARY_LINES_MAX, items, key=lambda item: (-item.priority, item.time_stamp))
        message = summary(f"summary-{first.key.hex()}", [*map(self.backlog.message_of, named)], len(items))
        return Job(message, self._connect_s(), items, first.lane)
