"""An outgoing channel: tell another system of each record that this node took from a client.

Records from peers are left to the node that took them. No single node takes the message of a plan, so there
the nodes take turns, and the first claims it. The queue is bounded and in memory, and holds up no post.

Of a topic's failed messages, only the newest is tried again, because an outage must not end in a flood.
Retries share one backoff, and wait for new messages.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

import trio

from cluster.pacing import LogLimit, backoff_s
from eventbus import Event, RecordStored, Wakeup
from eventbus.log import Logger
from node.admission import is_hidden
from node.core import StoreUnreadable
from node.delivery.failure import Failure
from node.node import Node
from node.schema.channel import ChannelStatistics
from validator import Record
from validator.series import is_planned

_PART: Final = "channels"

# Topics take turns, so that a flood in one delays no other.
TOPICS_WAITING_MAX: Final = 1_000
REQUESTS_PER_TOPIC_MAX: Final = 100

REQUEST_S: Final = 10.0

# After a failure, new messages wait too. So a short outage fails only a few of a burst.
PAUSE_S: Final = 1.0
RATE_LIMIT_PAUSE_S: Final = 10.0

# The longest pause between two retries, and for how long after its first failure a message gets them.
RETRY_PAUSE_S_MAX: Final = 60.0
RETRY_S_MAX: Final = 3_600.0

# For so long, a message is retried even if its record has ended, as one with a TTL of seconds soon does.
RETRY_S_MIN: Final = 30.0

# Time for a claim to reach the next node. Later nodes share the last turn.
TURN_S: Final = 0.3
TURNS_MAX: Final = 10

# A node that catches up sends no older messages of plans.
PLANNED_AGE_MS_MAX: Final = 3_600_000

# How long a stopping node goes on sending.
_DRAIN_S: Final = 1.0

_log = Logger("dayfly.node")


class Notice(NamedTuple):
    """Names a record for one of the channel's targets. It has no text, which may be retracted meanwhile."""

    target: str
    id: str
    time_stamp: int
    digest: bytes


# A target and a topic.
_Key = tuple[str, str]


class Wording(NamedTuple):
    """A channel's log lines. `field` is the key of its URL in them."""

    field: str = "channel"
    failed: str = "cannot deliver a message"
    recovered: str = "the channel takes messages again"
    dropped: str = "dropped a message"
    unsent: str = "the node stops before it has delivered all messages"


class Channel:
    """Calls `send` once for each wanted record and each target, and again after a failure.

    Args:
        send: gets `REQUEST_S`. A failure that is `final` is not retried.
        wants: sees no tombstones and no hidden records.
        targets: by default, the URL in `statistics`. Nodes claim a plan's message for each target, so two
            channels must not share one.
    """

    def __init__(
        self,
        node: Node,
        send: Callable[[Notice], Awaitable[Failure | None]],
        statistics: ChannelStatistics,
        *,
        wants: Callable[[Record], bool] = lambda _: True,
        targets: Sequence[str] = (),
        wording: Wording | None = None,
    ) -> None:
        self._node = node
        self._send = send
        self._counts = statistics
        self._wants = wants
        self._targets = targets or (statistics.url,)
        self._wording = wording or Wording()
        self._where = {self._wording.field: statistics.url}
        self._waiting: dict[_Key, deque[Notice]] = {}
        self._retries: dict[_Key, tuple[Notice, float]] = {}  # with the time of the first failure
        self._wakeup = Wakeup()
        self._unclaimed: list[Record] = []
        self._to_claim = Wakeup()
        self._logged = LogLimit()
        node.bus.listen(self._on_events, _PART)

    async def run(self, stopped: trio.Event) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_all)
            nursery.start_soon(self._claim_all, nursery)
            await stopped.wait()
            with trio.move_on_after(_DRAIN_S):
                while self._counts.waiting:  # noqa: ASYNC110 - once, at the stop
                    await trio.sleep(0.02)
            nursery.cancel_scope.cancel()
        if unsent := self._counts.waiting:
            _log.warning(self._wording.unsent, unsent=unsent)

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if type(event) is not RecordStored:
                continue
            record = event.record
            if event.source and not self._is_recent_from_plan(record):
                continue
            if is_hidden(record) or not self._wants(record):
                continue
            if is_planned(record):
                self._unclaimed.append(record)
                self._counts.waiting += 1
                self._to_claim.notify()
            else:
                for target in self._targets:
                    self._add(target, record)

    def _is_recent_from_plan(self, record: Record) -> bool:
        return is_planned(record) and record.time_stamp > self._node.wall_ms() - PLANNED_AGE_MS_MAX

    async def _claim_all(self, nursery: trio.Nursery) -> None:
        while True:
            await self._to_claim.take()
            while not self._node.cluster.ready:  # noqa: ASYNC110 - only at the start, when claims are on their way
                await trio.sleep(TURN_S)
            records, self._unclaimed = self._unclaimed, []
            nursery.start_soon(self._claim, records)

    async def _claim(self, records: list[Record]) -> None:
        node = self._node
        turn = 1 + len([peer for peer in node.cluster.links if peer < node.id])
        await trio.sleep(min(turn, TURNS_MAX) * TURN_S)
        for record in records:
            for target in self._targets:
                with node.bus.guard.catching(_PART):
                    if node.plans.claim(record, target):
                        self._add(target, record)
            self._counts.waiting -= 1
            await trio.lowlevel.checkpoint()

    def _add(self, target: str, record: Record) -> None:
        key = target, record.id.partition("/")[0]
        notices = self._waiting.get(key)
        if notices is None and len(self._waiting) < TOPICS_WAITING_MAX:
            notices = self._waiting[key] = deque(maxlen=REQUESTS_PER_TOPIC_MAX)
        if notices is None or len(notices) == REQUESTS_PER_TOPIC_MAX:
            self._counts.dropped += 1
            self._warn(self._wording.dropped, f"too many wait for the {self._wording.field}")
        else:
            self._counts.waiting += 1
        if notices is not None:
            notices.append(Notice(target, record.id, record.time_stamp, record.digest))
            self._wakeup.notify()

    async def _send_all(self) -> None:
        failures, retry_at_s = 0, -math.inf
        while True:
            if self._waiting:
                failure = await self._send_new()
            elif self._retries and retry_at_s <= trio.current_time():
                if not self._prune_retries():
                    continue
                failure = await self._send_again()
            else:
                with trio.move_on_at(retry_at_s if self._retries else math.inf):
                    await self._wakeup.take()
                continue
            if failure is None:
                failures, retry_at_s = 0, -math.inf
            elif not failure.final:
                failures += 1
                retry_at_s = trio.current_time() + backoff_s(failures, PAUSE_S, RETRY_PAUSE_S_MAX)
                await trio.sleep(
                    failure.pause_s or (RATE_LIMIT_PAUSE_S if failure.status == 429 else PAUSE_S)
                )

    async def _send_new(self) -> Failure | None:
        key = next(iter(self._waiting))
        notices = self._waiting.pop(key)
        notice = notices.popleft()
        if notices:
            self._waiting[key] = notices
        failure = await self._attempt(notice)
        if failure and not failure.final:
            if key in self._retries:
                self._give_up(key)
            elif len(self._retries) == TOPICS_WAITING_MAX:
                self._give_up(next(iter(self._retries)))
            self._retries[key] = notice, trio.current_time()
        return failure

    async def _send_again(self) -> Failure | None:
        key = next(iter(self._retries))
        notice, since_s = self._retries.pop(key)
        failure = await self._attempt(notice)
        if failure and not failure.final:
            self._retries[key] = notice, since_s
        return failure

    def _prune_retries(self) -> bool:
        """Give up retries until the next one is still wanted. Return whether there is one."""
        while self._retries:
            key, (notice, since_s) = next(iter(self._retries.items()))
            age_s = trio.current_time() - since_s
            if age_s < RETRY_S_MIN or (age_s < RETRY_S_MAX and self._is_alive(notice)):
                return True
            self._give_up(key)
        return False

    def _is_alive(self, notice: Notice) -> bool:
        try:
            return self._node.get(notice.id) is not None
        except StoreUnreadable:
            return True

    def _give_up(self, key: _Key) -> None:
        del self._retries[key]
        self._counts.waiting -= 1
        self._counts.failed += 1

    async def _attempt(self, notice: Notice) -> Failure | None:
        """Send a message, and count the result. It goes on waiting if a retry may help."""
        failure: Failure | None = Failure(f"no answer for {REQUEST_S:.0f} s")
        try:
            with trio.move_on_after(REQUEST_S):
                failure = await self._send(notice)
        except Exception as error:  # A bug must not end the node.
            self._node.bus.guard.note_failure(_PART, error)
            failure = Failure("the node has an internal error", final=True)
        if failure is None:
            if self._counts.error:
                _log.info(self._wording.recovered, **self._where)
            self._counts.sent += 1
            self._counts.waiting -= 1
            self._counts.error = ""
            return None
        if failure.final:
            self._counts.failed += 1
            self._counts.waiting -= 1
        self._counts.error = failure.reason
        self._warn(self._wording.failed, failure.reason)
        return failure

    def _warn(self, what: str, why: str) -> None:
        if self._logged.allows(trio.current_time(), what):
            _log.warning(what, **self._where, reason=why)
