"""The state that all connections of one HTTP server share: limits, and what is in use."""

import math
import operator
from collections.abc import Callable, Generator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import Final

import trio
from hypercorn.config import Config
from hypercorn.trio.worker_context import WorkerContext

from api.access.browser import CURRENT_HEADERS, has_own_login
from api.access.counter import AddressCounter
from api.access.grant import Grant
from api.access.pool import Crowded, Pool, share_of
from api.access.proxies import Sender
from api.access.rules import Access
from api.errors import Problem
from api.http.limits import HttpLimits
from api.http.reply import FastTopics, Handler, Reply
from api.http.send_budget import SendBudget
from api.http.slots import BodySlots
from api.http.waiting import TOTAL, WaitingRoom
from api.statistics import ServerStatistics
from cluster.address import counted_address
from cluster.pacing import LogLimit
from eventbus import Wakeup
from eventbus.log import Logger
from node.replication.waiting import AWAITED_RECORDS_MAX

# How often `retry_waiting` wakes a connection that waits for a slot.
SLOT_RETRY_S: Final = 0.5

# Most clients do not repeat a post that crosses the close of its connection. So a connection that was used
# within this time does not yield to a new one, unless its client repeats requests.
IN_USE_S: Final = 2.0

# A new connection waits this long before an idle one yields to it. At the start of a burst, a client's pool
# opens new connections while it is about to use its idle ones.
PATIENCE_S: Final = 0.25

# As many as a browser opens.
FEW_CONNECTIONS_MAX: Final = 6

# A WebSocket may always hold this much, so that others cannot keep it from subscribing.
HELD_BYTES_FREE: Final = 4096

# Of the records that wait for other nodes. It is more than `share_of` gives, so that three full batches fit.
AWAITED_PER_ADDRESS_MAX: Final = AWAITED_RECORDS_MAX * 15 // 16

# The slot of the connection that the current task serves.
CURRENT_SLOT: Final = ContextVar["ClientSlot"]("slot")

# The connections that wait for a request, longest idle first. Each has a function that ends it, or returns
# False if that request has begun to arrive.
KeptConnections = dict["ClientSlot", Callable[[], bool]]

_log = Logger("api.http.state")


class ServerState:
    """Limits and counters, shared by all connections.

    Attributes:
        fast_routes: the handlers of the fast path, by path.
        fast_lines: maps `POST PATH HTTP/1.1` to PATH, for each of them.
        also_plain: whether a port with a certificate also takes clients without TLS.
        idle: the connections between two requests, which a shutdown closes.
        kept: servers that share `statistics` count their connections together, so they must share this too.
        large_records, large_batches: the queues in front of `reserve_body`, for bodies up to the size of a
            record and above it. Together they leave an eighth of the memory to small bodies.
        large_answers: the answers above `SMALL_ANSWER_BYTES_MAX` that are being sent to readers, and the
            readers that wait for room.
        send_budget: the bytes of those answers.
        config, context: what hypercorn's classes need.
    """

    def __init__(
        self,
        limits: HttpLimits,
        statistics: ServerStatistics | None = None,
        access: Access | None = None,
        fast_routes: Mapping[bytes, Handler] | None = None,
        fast_topics: FastTopics | None = None,
        *,
        also_plain: bool = False,
        trouble: Callable[[], str] = str,
        kept: KeptConnections | None = None,
    ) -> None:
        self._trouble = trouble
        self.also_plain = also_plain
        self.limits = limits
        self.statistics = statistics or ServerStatistics()
        self.access = access or Access()
        self.fast_routes = fast_routes or {}
        self.fast_topics = fast_topics
        self.fast_lines = {b"POST %b HTTP/1.1" % path: path.decode() for path in self.fast_routes}
        self.idle: set[trio.CancelScope] = set()
        self.kept: KeptConnections = {} if kept is None else kept
        self.connections_by_address = AddressCounter()
        self.subscribers_by_address = AddressCounter()
        self._refusals_logged = LogLimit()
        self._crowding_logged = LogLimit()
        self.waiting = WaitingRoom()
        self.waiting_count = 0
        self._began_waiting = Wakeup()
        most = limits.bodies_bytes_max
        self._bodies = Pool("bytes of requests in memory", most, share_of(most, limits.body_bytes_max))
        self.large_records = BodySlots("bytes of large records", most * 3 // 8, share_of(most * 3 // 8))
        self.large_batches = BodySlots("bytes of large batches", most // 2, share_of(most // 2))
        most = limits.websocket_bytes_max
        one = limits.websocket_message_bytes_max
        self.websocket_bytes = Pool("bytes of WebSocket messages", most, share_of(most, one))
        # The node checks the total, which includes the waits of other servers.
        self.awaited = Pool("records that wait for other nodes", math.inf, AWAITED_PER_ADDRESS_MAX)
        # Slow readers must leave some slots to posts, pings and probes.
        slots = min(limits.connections_max, limits.requests_max or limits.connections_max)
        most = max(slots * 15 // 16, 1)
        self.large_answers = Pool("large answers at once", most, most)
        self.send_budget = SendBudget()
        self.config = _hypercorn_config(limits)
        # `context.terminated` is set when the server stops.
        self.context = WorkerContext(None)

    def add_connection(self, address: str | None) -> bool:
        """Count a new connection. Return False if the server or the address already has too many.

        `address` is None for a trusted proxy, whose clients are counted with each request.
        """
        counts = self.statistics
        if (
            counts.connections_open >= self.limits.connections_max
            or self.full(None) is not None
            or self.has_its_share(address)
        ):
            counts.connections_refused += 1
            return False
        if address is not None:
            self.connections_by_address.add(address)
        counts.connections_open += 1
        return True

    @property
    def _slots_taken(self) -> int:
        """The connections without a feed, on all ports."""
        return self.statistics.connections_open - self.statistics.connections_subscribed

    @property
    def _slots_max(self) -> int:
        left = self.limits.connections_max - self.statistics.connections_subscribed
        return min(left, self.limits.requests_max or left)

    def has_its_share(self, address: str | None, is_at: Callable[[int, int], bool] = operator.ge) -> bool:
        """Return whether an address may have no more connections. `is_at` compares a count with its limit.

        Beyond its own limit an address may use spare slots, but it leaves half of all slots to the others.
        """
        limits = self.limits
        if not address or (limits.requests_max and not is_at(self._slots_taken, self._slots_max // 2)):
            return False
        return is_at(self.connections_by_address.count(address), limits.connections_per_address_max)

    def full(self, address: str | None) -> str | None:
        """Return which limit leaves no slot for a request, as `WaitingRoom.wait` needs it."""
        if self.limits.requests_max is None:
            return None
        if self.has_its_share(address):
            return address
        if self._slots_taken < self.limits.requests_max:
            return None
        # A pool waits in its own queue, so that a single post from elsewhere does not wait behind it.
        return address if self._has_many(address) else TOTAL

    def _has_many(self, address: str | None) -> bool:
        return address is not None and self.connections_by_address.count(address) > FEW_CONNECTIONS_MAX

    def is_crowded(self, address: str | None, *, was_kept: bool) -> bool:
        """Return whether an answer should end its connection, with `Connection: close`.

        That holds in the last eighth of a limit. These slots then come free by themselves, so a new
        connection waits only for a request in progress. A limit under 8 has no such slots, so it also holds
        at a limit while connections wait.

        A flood must not displace a publisher at work, which might not get a slot again. So near the total
        limit, a connection that `was_kept` after an earlier answer stays if its address has only a few.
        """
        is_at = _is_near_or_at if self.waiting_count else _is_near
        if self.has_its_share(address, is_at):
            return True
        may_stay = was_kept and address is not None
        return is_at(self._slots_taken, self._slots_max) and (not may_stay or self._has_many(address))

    def make_room(self, address: str | None, may_yield: Callable[["ClientSlot"], bool]) -> str | None:
        """At a limit, close the longest idle connection that `may_yield`. Then return what `full` does."""
        if address and self.has_its_share(address):
            own = counted_address(address)
            self._close_longest_idle(
                lambda slot: slot.counted == own and slot.subscriber is None and slot.state is self, may_yield
            )
        elif self.full(None) is not None:
            self._close_longest_idle(lambda slot: slot.subscriber is None, may_yield)
        elif self.statistics.connections_open >= self.limits.connections_max:
            self._close_longest_idle(lambda slot: True, may_yield)
        return self.full(address)

    def make_room_to_subscribe(self, client: str, total_max: int, per_address_max: int) -> None:
        """At a limit of subscribers, close the one that has been without a feed longest."""
        if self.subscribers_by_address.count(client) >= per_address_max:
            own = counted_address(client)
            self._close_longest_idle(
                lambda slot: slot.subscriber is not None and counted_address(slot.subscriber) == own,
                _is_spare,
            )
        elif self.statistics.connections_subscribed >= total_max:
            self._close_longest_idle(lambda slot: slot.subscriber is not None, _is_spare)

    def _close_longest_idle(
        self, is_counted: Callable[["ClientSlot"], bool], may_yield: Callable[["ClientSlot"], bool]
    ) -> None:
        """Close a kept connection for a new one. `is_counted` tells which count against the limit."""
        for slot, end in self.kept.items():
            if is_counted(slot) and may_yield(slot) and end():
                slot.close()
                return

    def health_headers(self, prefer: bytes) -> list[tuple[bytes, bytes]]:
        """Return `Dayfly-Health` if a request's `Prefer` header asks for it."""
        if b"health" not in prefer:
            return []
        return [(b"dayfly-health", self._trouble().encode() or b"ok")]

    def spare_files(self) -> int:
        """Return how many more connections may have a file open."""
        return self.limits.connections_max - self.statistics.connections_open - self.waiting_count

    @property
    def has_room_to_wait(self) -> bool:
        """Each connection that waits has a file open, and they must leave some to the others."""
        crowd = self.statistics.connections_subscribed + self.waiting_count
        return crowd < self.limits.connections_max * 3 // 4 and self.spare_files() > 0

    async def wait_for_slot(self, address: str | None) -> None:
        """Wait while `full`, for at most `head_timeout_s`. The caller must check again."""
        if self.full(address) is None and not self.waiting.has_queue(address or TOTAL):
            return
        self.waiting_count += 1
        self._began_waiting.notify()
        patient_until_s = trio.current_time() + PATIENCE_S
        try:
            with trio.move_on_after(self.limits.head_timeout_s):
                await self.waiting.wait(
                    address or TOTAL,
                    lambda: self.make_room(
                        address, _will_repeat if trio.current_time() < patient_until_s else _is_spare
                    ),
                )
        finally:
            self.waiting_count -= 1

    async def retry_waiting(self) -> None:
        """Wake the first connection of each queue now and then. If it finds a slot, it wakes the next.

        No release tells when an idle connection has outlived `IN_USE_S`, or another port has freed a slot.
        With a timer for each waiting connection, a flood of them would keep the node busy.
        """
        while True:
            await self._began_waiting.take()
            while self.waiting_count:
                await trio.sleep(SLOT_RETRY_S)
                self.waiting.retry()

    def log_refused_connection(self, address: str | None) -> None:
        """Log, at most once a minute, which limit has left no slot for a connection."""
        if not self._refusals_logged.allows(trio.current_time()):
            return
        limits = self.limits
        if address and self.has_its_share(address):
            limit = f"{self.connections_by_address.count(address)} connections from one address"
        elif self.full(None) is not None and limits.requests_max != limits.connections_max:
            limit = f"{limits.requests_max} requests at once"
        else:
            limit = f"{limits.connections_max} connections (--connections-max)"
        _log.warning(
            "connections are refused; let clients open fewer at once, or use more nodes",
            limit=limit,
            client=address or "a trusted proxy",
            refused=self.statistics.connections_refused,
        )

    def remove_connection(self, address: str | None) -> None:
        self.statistics.connections_open -= 1
        self.waiting.released(TOTAL)
        if address is not None:
            self.remove_client(address)

    def remove_client(self, address: str) -> None:
        self.connections_by_address.remove(address)
        self.waiting.released(address)

    def reserve_body(self, size: int, address: str = "") -> None:
        """Reserve memory for a request's body.

        Raises Problem, and reserves nothing, if all bodies or those of the address would be too large.

        The fast path gives no address: its bodies are so small that the limit on connections bounds them.
        """
        self._bodies.check(address, size)
        self._bodies.change(address, size)
        self.statistics.body_bytes += size

    def release_body(self, size: int, address: str = "") -> None:
        self._bodies.change(address, -size)
        self.statistics.body_bytes -= size

    def refuse(self, problem: Problem, path: str) -> Reply:
        # A frame of the traceback may refer to `problem`. That cycle would keep the request's body, or a part
        # of a list, until the next garbage collection.
        problem.__traceback__ = None
        self.access.note_refusal(problem, path, trio.current_time)
        if isinstance(problem, Crowded):
            self._note_crowding(problem)
        reply = Reply.refusing(problem, path, self.access.ntfy_paths)
        if reply.status == 401 and self.access.named is not None:
            self.access.named.note_refused_login()
        if reply.status == 401 and has_own_login(CURRENT_HEADERS.get()):
            reply.headers["www-authenticate"] = 'Bearer realm="dayfly"'
        return reply

    def _note_crowding(self, problem: Crowded) -> None:
        """Count a refusal, and log it at most once a minute for each limit."""
        self.statistics.requests_crowded += 1
        if self._crowding_logged.allows(trio.current_time(), problem.detail):
            slot = CURRENT_SLOT.get(None)
            _log.warning(
                "requests are refused; let clients send fewer at once, or use more nodes",
                reason=problem.detail,
                client=slot and slot.client,
                refused=self.statistics.requests_crowded,
            )

    @contextmanager
    def while_idle(self, scope: trio.CancelScope) -> Generator[None]:
        """Cancel `scope` if the server stops during the block, or has begun to stop before it."""
        if self.context.terminated.is_set():
            scope.cancel()
        self.idle.add(scope)
        try:
            yield
        finally:
            self.idle.discard(scope)

    def close_idle(self) -> None:
        for scope in self.idle:
            scope.cancel()


class HeldMessages:
    """One holder's share of `websocket_bytes_max`."""

    __slots__ = ("_address", "_pool", "_size")

    def __init__(self, state: ServerState, address: str) -> None:
        self._pool = state.websocket_bytes
        self._address = address
        self._size = 0

    def resize(self, size: int) -> bool:
        """Return False, and change nothing, if there is no room for `size` bytes."""
        more = (size if size > HELD_BYTES_FREE else 0) - self._size
        if more > 0 and self._pool.refusal(self._address, more):
            return False
        if more:
            self._pool.change(self._address, more)
            self._size += more
        return True


class ClientSlot:
    """Counts one connection against its client.

    A proxy reuses a connection for many clients. So a connection from a trusted proxy counts against the
    client of the current request, and against nobody between requests.

    With `requests_max`, a connection that opens a feed trades its slot for a subscriber's, and keeps that
    until its next request.

    Attributes:
        holder: the address that the connection's request counts against.
        subscriber: the address that it counts against as a subscriber.
        counted: the `counted_address` of the connection itself; None for a trusted proxy.
        expects_request: the current request only prepares the next, so the connection is not idle after it.
        repeats_requests: the client repeats a request if its connection closes, as the Python client does.
        can_fail_over: the request has `Prefer: health`, so its client may have another node.
        is_leaving: the current answer has `Connection: close`, to free the slot.
        kept_s: when the connection last became idle.
    """

    __slots__ = (
        "_has_answered",
        "_own",
        "can_fail_over",
        "counted",
        "expects_request",
        "holder",
        "is_closed",
        "is_leaving",
        "kept_s",
        "repeats_requests",
        "sender",
        "state",
        "subscriber",
    )

    def __init__(self, state: ServerState, address: str, *, may_be_proxy: bool = True) -> None:
        self.state = state
        self.sender = Sender(address, state.access.trusted_proxies, state.access.untrusted_names)
        self.holder = self._own = None if may_be_proxy and self.sender.is_trusted else address
        self.subscriber: str | None = None
        self.counted = None if self._own is None else counted_address(self._own)
        self.expects_request = False
        self.repeats_requests = False
        self.can_fail_over = False
        self.is_leaving = False
        self.kept_s = 0.0
        self._has_answered = False
        self.is_closed = False

    async def open(self) -> bool:
        """Count the new connection until `close`. Return False if there is no slot for it."""
        state = self.state
        if state.limits.requests_max and state.has_room_to_wait:
            await state.wait_for_slot(self._own)
            state.make_room(self._own, _is_spare)
        else:
            state.make_room(self._own, self._displaces)
        if state.add_connection(self.holder):
            return True
        state.log_refused_connection(self._own)
        return False

    def _displaces(self, idle: "ClientSlot") -> bool:
        """Return whether an idle connection yields to this new one, which cannot wait.

        A refusal would surely fail the client's request, while its idle connection may be abandoned. But if
        the address is above its share, one close would not admit the new connection.
        """
        is_own = idle.subscriber is None and idle.counted == self.counted
        return _is_spare(idle) or (is_own and not self.state.has_its_share(self._own, operator.gt))

    def keep(self, end: Callable[[], bool], now_s: float) -> None:
        """Offer the slot of this idle connection to new ones. For `end`, see `ServerState.kept`."""
        if not self.expects_request:
            self.state.kept[self] = end
            self.kept_s = now_s
            self.state.waiting.released(self._own or TOTAL)
        self.expects_request = False

    def close(self) -> None:
        """Give up the connection's slot. A second call does nothing."""
        if self.is_closed:
            return
        self.is_closed = True
        self.state.kept.pop(self, None)
        self._unsubscribe()
        self.state.remove_connection(self.holder)

    def subscribe(self, client: str, total_max: int, per_address_max: int) -> None:
        """Become a subscriber, unless those that are, with or without a feed, have reached a limit."""
        state = self.state
        if state.limits.requests_max is None or self.subscriber is not None:
            return
        state.make_room_to_subscribe(client, total_max, per_address_max)
        counts = state.statistics
        if counts.connections_subscribed < total_max and state.subscribers_by_address.add(
            client, per_address_max
        ):
            self.subscriber = client
            counts.connections_subscribed += 1
            state.waiting.released(TOTAL)
            if self.holder is not None:
                state.remove_client(self.holder)
                self.holder = None

    def awaiting(self, records: int) -> AbstractContextManager[None]:
        """Count records that wait for other nodes against the client. Entering raises Problem."""
        return self.state.awaited.hold(self.client, records)

    def note_refused_line(self, code: str, reason: str) -> None:
        """Log why a line of the client's batch was refused."""
        self.state.access.note_refused_line(code, reason, self.client, trio.current_time())

    def note_store_full(self, grant: Grant) -> None:
        """Log that the full store has refused the client."""
        self.state.access.note_store_full(self.client, grant, trio.current_time())

    @property
    def client(self) -> str:
        return self.holder or self.subscriber or self.sender.plain_client

    async def resume(self) -> bool:
        """Take a slot for the request that follows a feed. Return False if none comes free."""
        await self.state.wait_for_slot(self._own)
        if self._resume_now():
            return True
        self.state.statistics.connections_refused += 1
        self.state.log_refused_connection(self._own)
        return False

    def _resume_now(self) -> bool:
        if self.state.full(self._own) is not None:
            return False
        self._unsubscribe()
        if self._own is not None:
            self.state.connections_by_address.add(self._own)
            self.holder = self._own
        return True

    def _unsubscribe(self) -> None:
        if self.subscriber is not None:
            self.state.subscribers_by_address.remove(self.subscriber)
            self.state.statistics.connections_subscribed -= 1
            self.subscriber = None

    async def acquire(self, client: str, prefer: bytes) -> Problem | None:
        """Begin a request. A refusal is a response, because a proxy turns a closed connection into 502."""
        self.can_fail_over = b"health" in prefer
        if self.subscriber is not None and not self._resume_now():
            return Crowded("busy", "too many requests are in progress; try again soon", {"retry-after": "1"})
        if not self.sender.is_trusted:
            return None
        self.release()
        state = self.state
        # While it waits, the connection has no slot. Otherwise one client's requests could take them all.
        state.statistics.connections_open -= 1
        try:
            if state.has_room_to_wait and not self.can_fail_over:
                state.waiting.released(TOTAL)
                await state.wait_for_slot(client)
            is_refused = state.has_its_share(client)
        finally:
            state.statistics.connections_open += 1
        if is_refused:
            state.statistics.connections_refused += 1
            most = state.limits.connections_per_address_max
            detail = f"{most} requests at once are the maximum for one address on a busy node; try again soon"
            return Crowded("too-many", detail, {"retry-after": "1"})
        state.connections_by_address.add(client)
        self.holder = client
        return None

    def announces_close(self) -> bool:
        """Decide whether the answer that begins now is the last on this connection, to free its slot."""
        if self.subscriber is None and not self.expects_request:
            self.is_leaving |= self.state.is_crowded(self._own, was_kept=self._has_answered)
        self._has_answered = True
        return self.is_leaving

    def release(self) -> None:
        """End a request."""
        if self.sender.is_trusted and self.holder is not None:
            self.state.remove_client(self.holder)
            self.holder = None


def _will_repeat(slot: ClientSlot) -> bool:
    # A proxy's next request may come from a client that does not repeat it.
    return slot.repeats_requests and slot.counted is not None


def _is_spare(slot: ClientSlot) -> bool:
    return _will_repeat(slot) or slot.kept_s <= trio.current_time() - IN_USE_S


def _is_near(count: int, limit: int) -> bool:
    return count > limit - limit // 8


def _is_near_or_at(count: int, limit: int) -> bool:
    return count >= limit - limit // 8


def _hypercorn_config(limits: HttpLimits) -> Config:
    config = Config()
    config.accesslog = config.errorlog = None
    config.include_server_header = False
    config.h11_max_incomplete_size = limits.header_bytes_max
    config.websocket_ping_interval = limits.websocket_ping_interval_s
    config.websocket_max_message_size = limits.websocket_message_bytes_max
    return config
