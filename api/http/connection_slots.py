"""Decide which connections of a port may run a request, which wait, and which make room for others.

A request can hold a body in memory, so a connection needs one of `requests_max` *slots* to run it. A
connection is in one `Phase`, and any phase can end in CLOSED:

    from        to          when
    NEW         ACTIVE      a slot is free. Otherwise it is closed after `head_timeout_s`.
    ACTIVE      SUBSCRIBED  its request opens a feed
    ACTIVE      PARKED      it is idle and a newcomer needs the slot, or it begins a download or broadcast
                            while its address uses many slots
    SUBSCRIBED  ACTIVE      its next request arrives, and gets a slot as a NEW connection does
    PARKED      ACTIVE      the same
    ACTIVE      QUEUED      a trusted proxy has sent the head of a request, which names the client
    QUEUED      ACTIVE      that client may have another slot, or the request is to be refused

Near a limit, slots come free in three ways, the gentlest for a newcomer first:

1. An answer carries `Connection: close`. The client knows of that close, so it loses nothing. Parked
   transfers get it too, near their own limit.
2. An idle connection is parked. It stays open, so its client loses nothing either.
3. If it cannot be parked, an idle connection is *displaced*: it is closed without notice. A request that
   crosses this close fails, and most clients do not repeat a post.

Invariants:

- At most `requests_max` connections are ACTIVE. Only a proxy's can exceed that, after a QUEUED wait in vain.
- An address above `connections_per_address_max` takes a slot only while half of all slots are free.
- Subscribers and waiting connections stay within three quarters of `connections_max`, and ACTIVE and PARKED
  ones within the last quarter. So nothing is parked if `requests_max` is as high as `connections_max`.
- A connection is never displaced once its request has begun to arrive, and never parked for a newcomer then.
- Once a crowd has gone, the last eighth of the slots comes free again: a parked connection that returns into
  it is told to close.
- Only HTTP connections between two requests are offered to newcomers. WebSockets and Redis clients never are.
- Every count follows from the phases and addresses of the connections. Only `ConnectionSlot._move` changes
  them.

Without `requests_max`, no connection waits, subscribes or is parked, and `connections_max` counts the slots.
`tests/api/http/test_slot_promises.py` has a test for the user of each rule.
"""

import math
import operator
import re
from collections.abc import Callable
from enum import Enum, auto
from typing import Final, Protocol

import trio

from api.access.counter import AddressCounter
from api.access.pool import Crowded, Pool, share_of
from api.errors import Problem
from api.http.limits import HttpLimits
from api.http.waiting import TOTAL, WaitingRoom
from api.statistics import ServerStatistics
from cluster.address import counted_address
from cluster.pacing import LogLimit
from eventbus import Wakeup
from eventbus.log import Logger

# How often `retry_waiting` wakes a connection that waits for a slot.
SLOT_RETRY_S: Final = 0.5

# A connection that was used within this time keeps its slot, unless its client repeats requests. This serves
# a publisher, a player or a proxy at work: during a flood, it might not get a slot again.
IN_USE_S: Final = 2.0

# A newcomer waits this long before an idle connection yields to it. This serves a client's pool where nothing
# can be parked: at the start of a burst, it opens new connections while it is about to use its idle ones.
PATIENCE_S: Final = 0.25

# An address with up to this many slots is one browser, player or publisher, and not a pool. During a flood
# it keeps its slots, and it does not wait behind pools.
FEW_CONNECTIONS_MAX: Final = 6

# One address gets `share_of` these, so that with its slots it can keep 1,000 workers connected. The limit
# serves small machines, because each parked connection can hold one read in memory.
PARKED_MAX: Final = 1024

# A parked request with a body counts as this many connections, because it holds several reads in memory.
BODY_WEIGHT: Final = 4

# How long a client that can fail over is willing to wait in line (RFC 7240 section 4.3).
_PREFERRED_WAIT: Final = re.compile(rb"\bwait=([0-9]{1,9})")

_log = Logger("api.http.state")


class Phase(Enum):
    """What a connection counts as. The module's docstring has the moves."""

    NEW = auto()
    ACTIVE = auto()
    SUBSCRIBED = auto()
    PARKED = auto()
    QUEUED = auto()
    CLOSED = auto()


class IdleConnection(Protocol):
    """What the rules need from a connection that waits for its next request."""

    def is_unused(self) -> bool:
        """Return False if a request has begun to arrive."""

    def end_unused(self) -> None:
        """Close the connection. A request that arrives from now on is not run."""


# The connections that are offered to newcomers, longest idle first.
KeptConnections = dict["ConnectionSlot", IdleConnection]


class PortSlots:
    """The slots of one port. Ports that share `statistics` share the total, and must share `kept` too.

    Wherever a method takes an address, None stands for a trusted proxy, to which only the total applies.

    Attributes:
        active, subscribed, parked: the connections in that phase, by the address that they count against.
        idle: this port's ACTIVE connections in `kept`, which can also hold thousands of subscribers.
        waiting_count: the connections that wait for a slot, in any phase.
        new_count: those among them that are NEW, and so not yet in `connections_open`.
    """

    def __init__(self, limits: HttpLimits, statistics: ServerStatistics, kept: KeptConnections) -> None:
        self.limits = limits
        self.statistics = statistics
        self.kept = kept
        self.idle: set[ConnectionSlot] = set()
        self.active = AddressCounter()
        self.subscribed = AddressCounter()
        slots_max = limits.requests_max or limits.connections_max
        self.parked_max = min(limits.connections_max // 4 - slots_max, PARKED_MAX)
        self.parked = Pool("parked connections", self.parked_max, share_of(self.parked_max))
        self.waiting = WaitingRoom()
        self.waiting_count = 0
        self.new_count = 0
        self._began_waiting = Wakeup()
        self._refusals_logged = LogLimit()

    @property
    def _taken(self) -> int:
        """The ACTIVE connections of all ports."""
        counts = self.statistics
        return counts.connections_open - counts.connections_subscribed - counts.connections_without_slot

    @property
    def slots_max(self) -> int:
        left = self.limits.connections_max - self.statistics.connections_subscribed
        return min(left, self.limits.requests_max or left)

    def spare_files(self) -> int:
        """Return how many more connections may have a file open."""
        return self.limits.connections_max - self.statistics.connections_open - self.new_count

    @property
    def has_room_to_wait(self) -> bool:
        """Whether one more connection may wait. Each has a file open, and must leave some to the others."""
        crowd = self.statistics.connections_subscribed + self.waiting_count
        return crowd < self.limits.connections_max * 3 // 4 and self.spare_files() > 0

    def has_its_share(self, address: str | None, is_at: Callable[[int, int], bool] = operator.ge) -> bool:
        """Return whether an address may have no more slots. `is_at` compares a count with its limit.

        Beyond its own limit, an address may use up to half of all slots. That serves a pool on a slow link,
        where each request holds its slot for long. The other half serves everybody else.
        """
        limits = self.limits
        if not address or (limits.requests_max and not is_at(self._taken, self.slots_max // 2)):
            return False
        return is_at(self.active.count(address), limits.connections_per_address_max)

    def _is_pool(self, address: str | None) -> bool:
        return address is not None and self.active.count(address) > FEW_CONNECTIONS_MAX

    def uses_many(self, address: str) -> bool:
        """Return whether an address uses over half of its limit. Idle connections yield, so they use none."""
        excess = self.active.count(address) - self.limits.connections_per_address_max // 2
        own = Phase.ACTIVE, counted_address(address)
        return excess > 0 and excess > sum(slot.counted == own for slot in self.idle)

    def is_nearly_used_up(self) -> bool:
        """Return whether the connections that are not idle reach into the last eighth of all slots."""
        return _is_near(self._taken - len(self.idle), self.slots_max)

    def is_flooded(self) -> bool:
        """Like `is_nearly_used_up`, but while newcomers wait, also count the idle ones that do not yield."""
        unused = sum(map(_is_spare, self.idle)) if self.new_count else len(self.idle)
        return _is_near(self._taken - unused, self.slots_max)

    def full(self, address: str | None) -> str | None:
        """Return which limit leaves no slot for a request, as `WaitingRoom.wait` needs it."""
        if self.limits.requests_max is None:
            return None
        if self.has_its_share(address):
            return address
        if self._taken < self.limits.requests_max:
            return None
        # A pool waits in its own queue, so that a single post from elsewhere does not wait behind it.
        return address if self._is_pool(address) else TOTAL

    def admits(self, address: str | None) -> bool:
        """Return whether a NEW connection can have a slot now."""
        return self._taken < self.slots_max and not self.has_its_share(address)

    def is_crowded(self, address: str | None, *, was_kept: bool) -> bool:
        """Return whether an answer should end its connection, with `Connection: close`.

        That holds in the last eighth of a limit, and serves newcomers: these slots come free by themselves,
        so a newcomer waits only for a request in progress. A limit under 8 has no such slots, so it also
        holds at a limit while connections wait.

        A publisher at work might not get a slot again during a flood. So near the total limit, a connection
        that `was_kept` after an earlier answer stays, unless it belongs to a pool.
        """
        is_at = _is_near_or_at if self.waiting_count else _is_near
        if self.has_its_share(address, is_at):
            return True
        may_stay = was_kept and address is not None
        return is_at(self._taken, self.slots_max) and (not may_stay or self._is_pool(address))

    def make_room(self, address: str | None, may_yield: Callable[[ConnectionSlot], bool]) -> str | None:
        """Free a slot for `address` if it has none, and return what `full` then does.

        An address that has its share takes only from itself. That serves another address's pool, which would
        get back fewer slots than it has given up.
        """
        if address and self.has_its_share(address):
            own = Phase.ACTIVE, counted_address(address)
            self._take(address, lambda slot: slot.counted == own and slot.port is self, may_yield)
        elif self.full(None) is not None:
            self._take(address, lambda slot: slot.phase is Phase.ACTIVE, may_yield)
        elif self._taken >= self.slots_max:
            self._take(address, lambda slot: True, may_yield)
        return self.full(address)

    def make_room_to_subscribe(self, client: str, total_max: int, per_address_max: int) -> None:
        """At a limit of subscribers, displace the one that has been without a feed longest.

        This serves everybody, beside a reader that leaves its connection open after each long poll.
        """
        if self.subscribed.count(client) >= per_address_max:
            own = Phase.SUBSCRIBED, counted_address(client)
            self._take(client, lambda slot: slot.counted == own, _is_spare)
        elif self.statistics.connections_subscribed >= total_max:
            self._take(client, lambda slot: slot.phase is Phase.SUBSCRIBED, _is_spare)

    def _take(
        self,
        address: str | None,
        would_help: Callable[[ConnectionSlot], bool],
        may_yield: Callable[[ConnectionSlot], bool],
    ) -> None:
        """Park the longest idle connections until `address` has room, or displace one that cannot be parked.

        `would_help` tells which connections count against the limit that is reached.
        """
        for slot, connection in self.kept.copy().items():
            if not (would_help(slot) and may_yield(slot) and connection.is_unused()):
                continue
            if not slot.can_park():
                if not slot.is_leaving:
                    self.statistics.connections_displaced += 1
                connection.end_unused()
                slot.close()
                return
            slot.park()
            if self.full(address) is None:
                return

    async def wait_for_slot(self, address: str | None, wait_s: float = math.inf) -> None:
        """Wait while `full`, for at most `wait_s` and `head_timeout_s`. The caller must check again."""
        if self.full(address) is None and not self.waiting.has_queue(address or TOTAL):
            return
        patient_until_s = trio.current_time() + PATIENCE_S

        def full() -> str | None:
            return self.make_room(
                address, _will_repeat if trio.current_time() < patient_until_s else _is_spare
            )

        self.waiting_count += 1
        self._began_waiting.notify()
        try:
            with trio.move_on_after(min(wait_s, self.limits.head_timeout_s)):
                await self.waiting.wait(address or TOTAL, full)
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

    def note_refusal(self, address: str | None) -> None:
        """Count a connection that has got no slot, and log its limit at most once a minute."""
        self.statistics.connections_refused += 1
        if not self._refusals_logged.allows(trio.current_time()):
            return
        limits = self.limits
        if address and self.has_its_share(address):
            limit = f"{self.active.count(address)} connections from one address"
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


class ConnectionSlot:
    """The phase of one connection, and its moves.

    Attributes:
        peer: the address at the other end of the connection.
        address: the client that the connection counts against in its phase. A proxy reuses a connection for
            many clients. So while that is ACTIVE, it counts against the client of the current request, and
            against None between requests.
        counted: the phase and the `counted_address` of `address`. A crowd's newcomers compare it very often.
        expects_request: the current request only prepares the next, so the connection is not idle after it.
        repeats_requests: the client repeats a request if its connection closes, as the Python client does.
        wait_max_s: how long the client wants its current request to wait in line. With `Prefer: health` it
            may have another node, so this is 0 unless it also prefers a `wait`.
        is_leaving: the current answer has `Connection: close`, to free the slot.
        idle_since_s: when the connection last became idle.
    """

    __slots__ = (
        "_has_answered",
        "_own",
        "_weight",
        "address",
        "counted",
        "expects_request",
        "idle_since_s",
        "is_leaving",
        "peer",
        "phase",
        "port",
        "repeats_requests",
        "wait_max_s",
    )

    def __init__(self, port: PortSlots, peer: str, *, is_proxy: bool = False) -> None:
        self.port = port
        self.peer = peer
        self.phase = Phase.NEW
        self.address = self._own = None if is_proxy else peer
        self.counted: tuple[Phase, str | None] = Phase.NEW, None
        self._weight = 1
        self.expects_request = False
        self.repeats_requests = False
        self.wait_max_s = math.inf
        self.is_leaving = False
        self.idle_since_s = 0.0
        self._has_answered = False

    @property
    def is_proxy(self) -> bool:
        return self._own is None

    def _move(self, phase: Phase, address: str | None, weight: int = 1) -> None:
        """Count the connection in another phase or against another address, and wake who can now go on."""
        frees_room = self.phase is Phase.ACTIVE or phase is Phase.CLOSED
        before = self.address
        self._count(-1)
        self.phase, self.address, self._weight = phase, address, weight
        self.counted = phase, address and counted_address(address)
        self._count(1)
        if frees_room:
            self.port.waiting.released(before or TOTAL)

    def _count(self, change: int) -> None:
        port, counts, phase = self.port, self.port.statistics, self.phase
        if phase is Phase.NEW or phase is Phase.CLOSED:
            return
        counts.connections_open += change
        if phase is Phase.ACTIVE:
            if self.address is not None:
                port.active.change(self.address, change)
        elif phase is Phase.SUBSCRIBED:
            counts.connections_subscribed += change
            port.subscribed.change(self.address or self.peer, change)
        else:
            counts.connections_without_slot += change
            if phase is Phase.PARKED:
                port.parked.change(self.address or self.peer, change * self._weight)

    async def open(self) -> bool:
        """Take a slot for a NEW connection, which must later `close`. Return False if there is none."""
        port = self.port
        if port.limits.requests_max and port.has_room_to_wait:
            port.new_count += 1
            try:
                await port.wait_for_slot(self._own)
            finally:
                port.new_count -= 1
            port.make_room(self._own, _is_spare)
        else:
            port.make_room(self._own, lambda idle: _is_spare(idle) or self._replaces(idle))
        return self._activate_if(port.admits(self._own))

    def _replaces(self, idle: ConnectionSlot) -> bool:
        """Return whether a connection in use yields to this new one of its address, which cannot wait.

        This serves a program that never closes its connections, whose request a refusal would surely fail.
        But if the address is above its share, one close would not admit the new connection.
        """
        is_own = idle.counted == (Phase.ACTIVE, self._own and counted_address(self._own))
        return is_own and not self.port.has_its_share(self._own, operator.gt)

    async def resume(self) -> bool:
        """Take a slot for the next request of a SUBSCRIBED or PARKED connection. Return False if none frees.

        Without this wait, thousands of such connections could each hold a large body in memory.

        A parked connection returns as a newcomer, whose answer is its last near the limit. Otherwise the idle
        connections of a large fleet would fill all slots, and each post would wait until another is parked.
        Only during a flood does it still count as kept, which serves a publisher that resumes after a pause.
        """
        await self.port.wait_for_slot(self._own)
        if self.phase is Phase.PARKED and not self.port.is_flooded():
            self._has_answered = False
        return self._activate_if(self.port.full(self._own) is None)

    def _activate_if(self, has_room: bool) -> bool:
        if has_room:
            self._move(Phase.ACTIVE, self._own)
        else:
            self.port.note_refusal(self._own)
        return has_room

    async def begin_request(self, client: str, prefer: bytes) -> Problem | None:
        """Count a request whose head has arrived, or return its refusal.

        The refusal is a response, because a proxy turns a closed connection into 502.
        """
        self.wait_max_s = _wait_max_s(prefer)
        # A request that arrives before the end of the previous answer has not passed `resume` yet.
        if self.phase is not Phase.ACTIVE and not await self.resume():
            self.is_leaving = True
            return Crowded("busy", "too many requests are in progress; try again soon", {"retry-after": "1"})
        if not self.is_proxy:
            return None
        port = self.port
        # While it waits, the connection has no slot. Otherwise one client's requests could take them all.
        self._move(Phase.QUEUED, None)
        is_refused = True
        try:
            if self.wait_max_s and port.has_room_to_wait:
                await port.wait_for_slot(client, self.wait_max_s)
            is_refused = port.has_its_share(client)
        finally:
            self._move(Phase.ACTIVE, None if is_refused else client)
        if not is_refused:
            return None
        port.statistics.connections_refused += 1
        most = port.limits.connections_per_address_max
        detail = f"{most} requests at once are the maximum for one address on a busy node; try again soon"
        return Crowded("too-many", detail, {"retry-after": "1"})

    def subscribe(self, client: str, total_max: int, per_address_max: int) -> None:
        """Trade the slot for a subscriber's, unless subscribers, with or without a feed, are at a limit."""
        port = self.port
        if port.limits.requests_max is None or self.phase is not Phase.ACTIVE:
            return
        port.make_room_to_subscribe(client, total_max, per_address_max)
        has_room = port.statistics.connections_subscribed < total_max
        if has_room and port.subscribed.count(client) < per_address_max:
            self._move(Phase.SUBSCRIBED, client)

    def begin_transfer(self, *, has_body: bool = False) -> float:
        """Park the connection for a download or broadcast, and return how many seconds that may wait in line.

        Transfers have limits of their own. Parking serves the other requests from a NAT with many viewers, so
        it begins when the address `uses_many`. Below that a player keeps its slot, which a flood could take
        between two segments.

        If a transfer has found a slot only because others are parked, it also gets the time that it could
        have waited for one. That serves the tail of a crowd that never retries.
        """
        port, address, weight = self.port, self.address or self.peer, BODY_WEIGHT if has_body else 1
        parked = port.parked.count(address) // weight
        was_spared = parked > 0 and parked + port.active.count(address) > port.slots_max // 2
        if self.can_park(weight) and port.uses_many(address):
            self.park(weight)
        return port.limits.upload_wait_s + (port.limits.head_timeout_s if was_spared else 0)

    def may_wait_in_line(self) -> bool:
        """Return False if the request has asked to wait, but would do so in a slot that others need.

        Its client retries after a refusal. This serves the posts beside a crowd of such clients.
        """
        if self.phase is not Phase.ACTIVE or self.wait_max_s in (0, math.inf):
            return True
        return not (self.port.uses_many(self.address or self.peer) or self.port.is_nearly_used_up())

    def can_park(self, weight: int = 1) -> bool:
        return self.phase is Phase.ACTIVE and not self.port.parked.refusal(self.address or self.peer, weight)

    def park(self, weight: int = 1) -> None:
        """Give up the slot until the next request. Call `can_park` first."""
        self.withdraw()
        self._move(Phase.PARKED, self.address, weight)

    def announces_close(self) -> bool:
        """Decide whether the answer that begins now is the last on this connection, to free its place."""
        if self.phase is Phase.ACTIVE and not self.expects_request:
            self.is_leaving |= self.port.is_crowded(self._own, was_kept=self._has_answered)
        elif self.phase is Phase.PARKED:  # Finished transfers must leave room to park further ones.
            self.is_leaving |= bool(
                self.port.parked.refusal(self.address or self.peer, self.port.parked_max // 8)
            )
        self._has_answered = True
        return self.is_leaving

    def end_request(self) -> None:
        """Stop counting what only the request has held: a proxy's client, or the weight of a body."""
        if self.phase is Phase.PARKED:
            self._move(Phase.PARKED, self.address)
        elif self.phase is Phase.ACTIVE and self.address != self._own:
            self._move(Phase.ACTIVE, None)

    def offer(self, connection: IdleConnection, idle_since_s: float) -> None:
        """Let newcomers take the place of this idle connection, until `withdraw`."""
        if not self.expects_request and self.phase in (Phase.ACTIVE, Phase.SUBSCRIBED):
            self.port.kept[self] = connection
            if self.phase is Phase.ACTIVE:
                self.port.idle.add(self)
            self.idle_since_s = idle_since_s
            self.port.waiting.released(self._own or TOTAL)
        self.expects_request = False

    def withdraw(self) -> None:
        self.port.kept.pop(self, None)
        self.port.idle.discard(self)

    def close(self) -> None:
        """Stop counting the connection. A second call does nothing."""
        if self.phase is not Phase.CLOSED:
            self.withdraw()
            self._move(Phase.CLOSED, None)


def _wait_max_s(prefer: bytes) -> float:
    if b"health" not in prefer:
        return math.inf
    wait = _PREFERRED_WAIT.search(prefer)
    return int(wait[1]) if wait else 0


def _will_repeat(slot: ConnectionSlot) -> bool:
    # A proxy's next request may come from a client that does not repeat it.
    return slot.repeats_requests and not slot.is_proxy


def _is_spare(slot: ConnectionSlot) -> bool:
    return _will_repeat(slot) or slot.idle_since_s <= trio.current_time() - IN_USE_S


def _is_near(count: int, limit: int) -> bool:
    return count > limit - limit // 8


def _is_near_or_at(count: int, limit: int) -> bool:
    return count >= limit - limit // 8
