"""An outgoing channel: tell another system of each record that this node took from a client.

Records from peers are left to the node that took them. No single node takes the message of a plan, so there
the nodes take turns, and the first claims it. The queue is bounded and in memory, and holds up no post.
"""

import http.client
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple

import trio

from cluster.pacing import LogLimit
from eventbus import Event, RecordStored, Wakeup
from eventbus.log import Logger
from node.admission import is_hidden
from node.delivery.failure import Failure
from node.delivery.sink import Sink
from node.http_client.untrusted import why_untrusted
from node.node import Node
from node.schema.channel import ChannelStatistics
from validator import Record
from validator.series import is_planned

_PART: Final = "channels"

# Topics take turns, so that a flood in one delays no other.
TOPICS_WAITING_MAX: Final = 1_000
REQUESTS_PER_TOPIC_MAX: Final = 100

REQUEST_S: Final = 10.0

# Pauses of 1, 5 and 25 s. They also slow down a node that is over the receiver's rate limit.
BACKOFF: Final = (1.0, 25.0, 5.0)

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
        send: gets `REQUEST_S`. The errors of `Endpoint.post` count as failures.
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
        self._sink = Sink(self._attempt, backoff=BACKOFF)
        self._counts = statistics
        self._wants = wants
        self._targets = targets or (statistics.url,)
        self._wording = wording or Wording()
        self._where = {self._wording.field: statistics.url}
        self._waiting: dict[tuple[str, str], deque[Notice]] = {}  # by target and topic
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
        key = target, record.id.rpartition("/")[0]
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
        while True:
            await self._wakeup.take()
            while self._waiting:
                key = next(iter(self._waiting))
                notices = self._waiting.pop(key)
                notice = notices.popleft()
                if notices:
                    self._waiting[key] = notices
                await self._sink.deliver(notice, self._failed)
                self._counts.waiting -= 1

    async def _attempt(self, notice: Notice) -> Failure | None:
        failure: Failure | None = Failure(f"no answer for {REQUEST_S:.0f} s")
        try:
            with trio.move_on_after(REQUEST_S):
                failure = await self._send(notice)
        except ssl.SSLCertVerificationError as error:
            return Failure(f"its certificate is not trusted ({why_untrusted(error)})", final=True)
        except (OSError, ValueError, http.client.HTTPException) as error:
            return Failure(getattr(error, "strerror", None) or "no valid answer")
        except Exception as error:  # A bug must not end the node.
            self._node.bus.guard.note_failure(_PART, error)
            return Failure("the node has an internal error", final=True)
        if failure is None:
            if self._counts.error:
                _log.info(self._wording.recovered, **self._where)
            self._counts.sent += 1
            self._counts.error = ""
        return failure

    def _failed(self, reason: str, skipped: bool) -> None:
        self._counts.error = reason
        if skipped:
            self._counts.failed += 1
        self._warn(self._wording.failed, reason)

    def _warn(self, what: str, why: str) -> None:
        if self._logged.allows(trio.current_time(), what):
            _log.warning(what, **self._where, reason=why)
