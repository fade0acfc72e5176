"""The driver of `Swarm`: chunks travel on *data connections*, so that they never delay records on the link.

A data connection has the handshake and the encryption of a link, marked by `Hello.line`. On each, one side
asks and the other answers, so a peer has up to two. The node that dialled the link dials them too, because a
firewall may block the other direction; the other node prompts it with `OpenLine`.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from random import Random
from typing import Final, NamedTuple, Protocol

import trio

from cluster.files.batches import BATCH_BYTES, SMALL_BYTES_MAX
from cluster.files.routes import ALL_FILES_FEATURE, SETTLE_S, SETTLE_S_MAX, Routes
from cluster.files.routes import FILES_FEATURE as FILES_FEATURE
from cluster.files.swarm import AskPeer, Swarm
from cluster.links.frames import PEER_WRITE_BYTES, FrameStream
from cluster.links.handshake import HANDSHAKE_TIMEOUT_S
from cluster.links.link import Link
from cluster.links.transport import LinkError, send_now
from cluster.membership.topology import Topology
from cluster.protocol.codec import FrameError, encode
from cluster.protocol.messages import NEXT_CHUNK, AskChunk, ChunkAnswer, Have, Message, OpenLine
from cluster.system import acknowledged_bytes
from eventbus.guard import Guard
from eventbus.log import Logger
from eventbus.wakeup import Wakeup

_log = Logger("dayfly.cluster")

# The values of `Hello.line`: the role of the dialler.
ASKS, ANSWERS = "asks", "answers"

# Without a byte, a request fails after so long. That discards the unfinished chunk, and TCP on a crowded link
# stalls for many seconds. A dead peer is noticed sooner, since data connections end with their link.
SILENCE_S: Final = 60.0

# The side that asks closes an idle connection. The other side cannot tell when its last answer has arrived.
IDLE_S: Final = 10.0

# Under a rate limit, one write carries this much time's worth of bytes.
PACE_S: Final = 0.02


class ChunkStore(Protocol):
    """This node's chunks, by the content hash of their file."""

    def heard(self, content: bytes) -> None:
        """Take note that a peer's `Have`, or the routes, may have changed what is available."""
        ...

    async def read_chunk(self, content: bytes, number: int) -> bytes | None:
        """Read and verify a chunk. Return None if it is gone."""
        ...

    async def write_chunk(self, content: bytes, number: int, data: bytes) -> bool:
        """Return False if the chunk does not match its hash."""
        ...

    async def read_small(self, contents: Sequence[bytes]) -> list[bytes | None]:
        """Read the only chunks of many files, like `read_chunk`."""
        ...

    async def write_small(self, files: Sequence[tuple[bytes, bytes]]) -> bool:
        """Write (content, data) of many files, like `write_chunk`. Those that match are stored."""
        ...


class _Partner:
    """A peer that keeps files."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.connections: dict[str, trio.CancelScope] = {}  # by what this node does on each
        self.dialling: set[str] = set()
        self.asks: deque[AskPeer] = deque()  # not reported to the swarm yet
        self.storing = 0  # how many of the first of them have been answered
        self.asking: FrameStream | None = None  # the connection on which they were sent
        self.connect_due_s = math.inf  # when to stop waiting for that connection
        self.asked = Wakeup()


class _Turn(NamedTuple):
    """Answers are stored concurrently, but the swarm must hear of them in the order of its requests."""

    previous: trio.Event | None
    reported: trio.Event
    connection: trio.CancelScope


class DataConnections:
    """The data connections to all peers.

    Args:
        send: sends messages on the link to a peer.
        dial: connects to an address in the given role, and passes the result to `run_connection`.
        rate: the upload limit for all connections together, in bytes a second.
    """

    def __init__(
        self,
        node_id: bytes,
        send: Callable[[bytes, Sequence[Message]], None],
        dial: Callable[[str, str], Awaitable[object]],
        rate: float,
        topology: Topology | None = None,
        guard: Guard | None = None,
    ) -> None:
        self._guard = guard or Guard()
        self._sleep = trio.CancelScope()
        self.swarm = Swarm(Random(node_id), lambda: self._sleep.cancel())
        self.totals = dict.fromkeys(("bytes_in", "bytes_out", "wrong_chunks", "failed_requests"), 0)
        self._send = send
        self._dial = dial
        self._rate = rate
        self._next_send_s = -math.inf
        self._partners: dict[bytes, _Partner] = {}
        self._answering: set[FrameStream] = set()
        self._chunk_store: ChunkStore
        self._nursery: trio.Nursery
        self._topology = topology or Topology(node_id, ())
        self._topology.on_change = self._graph_changed
        self._reroute_s = self._reroute_latest_s = math.inf

    @property
    def is_settled(self) -> bool:
        """Whether `swarm.routes` matches the graph of links."""
        return self._reroute_s == math.inf

    def sent_bytes(self) -> int:
        """Return a number that changes while chunks move to peers. On Linux, a part of a chunk changes it."""
        streams = [each.stream for each in self._answering if isinstance(each.stream, trio.SocketStream)]
        return self.totals["bytes_out"] + sum(acknowledged_bytes(stream.socket) for stream in streams)

    def reaches_full_replica(self) -> bool:
        """Return whether files can get from here to a node with `--files all`.

        While the graph changes, a node whose profile is on its way counts as one. Otherwise a node that joins
        would begin to fetch everything before it has heard of the others.
        """
        if any(ALL_FILES_FEATURE in partner.link.hello.features for partner in self._partners.values()):
            return True
        nodes = self.swarm.routes.hops if self.is_settled else self._topology.reached
        profiles = map(self._topology.profile, nodes)
        return any(ALL_FILES_FEATURE in each.features if each else not self.is_settled for each in profiles)

    async def run(
        self, chunk_store: ChunkStore, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Request and serve chunks until cancelled. Start this before the first link is up."""
        self._chunk_store = chunk_store
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await self._guard.restarting("files", self._keep_deciding)

    async def _keep_deciding(self) -> None:
        while True:
            self._decide(trio.current_time())
            with trio.CancelScope(deadline=min(self.swarm.deadline_s, self._reroute_s)) as self._sleep:
                await trio.sleep_forever()

    def link_up(self, link: Link) -> None:
        self.link_down(link.peer)
        if FILES_FEATURE in link.hello.features and FILES_FEATURE in link.ours.features:
            self._partners[link.peer] = _Partner(link)
            self.swarm.link_up(link.peer)

    def link_down(self, peer: bytes) -> None:
        if partner := self._partners.pop(peer, None):
            self.swarm.link_down(peer)
            partner.asks.clear()
            for scope in partner.connections.values():
                scope.cancel()

    def received(self, peer: bytes, message: Have | OpenLine) -> None:
        partner = self._partners.get(peer)
        if partner is not None and isinstance(message, Have):
            self.swarm.on_have(peer, message)
            with self._guard.catching("files"):  # The link also carries records.
                self._chunk_store.heard(message.content)
        elif partner is not None and partner.link.dialled:
            self._open(partner, ANSWERS)

    def refusal(self, peer: bytes) -> tuple[str, str] | None:
        return None if peer in self._partners else ("failed", "only linked nodes exchange files")

    async def run_connection(self, link: Link) -> None:
        partner = self._partners.get(link.peer)
        if partner is None:
            return
        role = link.ours.line or (ANSWERS if link.hello.line == ASKS else ASKS)
        partner.dialling.discard(role)
        if role in partner.connections:
            if role == ASKS:  # answers may be on their way. Only the side that asks knows when it is dead
                return
            partner.connections[role].cancel()
        scope = partner.connections[role] = trio.CancelScope()
        try:
            with scope, suppress(LinkError, FrameError):
                await (self._ask(partner, link.connection) if role == ASKS else self._answer(link.connection))
        except Exception as error:  # a bug must end only this connection, not the node
            self._guard.note_failure("files", error)
        finally:
            self._answering.discard(link.connection)
            if partner.connections.get(role) is scope:
                del partner.connections[role]

    def _graph_changed(self) -> None:
        now_s = trio.current_time()
        if self.is_settled:
            self._reroute_latest_s = now_s + SETTLE_S_MAX
            self._sleep.cancel()
        self._reroute_s = min(now_s + SETTLE_S, self._reroute_latest_s)

    def _decide(self, now_s: float) -> None:
        if now_s >= self._reroute_s:
            self._reroute_s = math.inf
            if self.swarm.reroute(Routes.of(self._topology)):
                for content in list(self.swarm.files):
                    self._chunk_store.heard(content)
        for partner in self._partners.values():
            if partner.asking is None and now_s > partner.connect_due_s:
                self._give_up(partner)
        asks: dict[bytes, list[AskPeer]] = {}
        haves: dict[bytes, list[Message]] = {}
        for effect in self.swarm.decide(now_s):
            if isinstance(effect, AskPeer):
                asks.setdefault(effect.peer, []).append(effect)
            else:
                haves.setdefault(effect.peer, []).append(effect.message)
        for peer, new in asks.items():
            self._add_asks(self._partners[peer], new, now_s)
        for peer, messages in haves.items():
            self._send(peer, messages)

    def _add_asks(self, partner: _Partner, asks: list[AskPeer], now_s: float) -> None:
        partner.asks += asks
        if partner.asking is not None:
            _send_asks(partner.asking, asks)
            partner.asked.notify()
        elif len(partner.asks) == len(asks):
            partner.connect_due_s = now_s + HANDSHAKE_TIMEOUT_S
            if partner.link.dialled:
                self._open(partner, ASKS)
            else:
                self._send(partner.link.peer, [OpenLine()])

    def _open(self, partner: _Partner, role: str) -> None:
        async def dial() -> None:
            await self._dial(partner.link.address, role)
            partner.dialling.discard(role)  # a load balancer may even have chosen another node
            if role == ASKS and partner.asking is None:
                self._give_up(partner)

        if role not in partner.dialling:
            partner.dialling.add(role)
            self._nursery.start_soon(dial)

    async def _ask(self, partner: _Partner, connection: FrameStream) -> None:
        partner.asking = connection
        _send_asks(connection, partner.asks)
        try:
            async with trio.open_nursery() as nursery:
                with suppress(LinkError, FrameError):  # the answers so far are still stored
                    await self._receive_all(partner, connection, nursery)
        finally:
            partner.asking = None
            partner.storing = 0
            self._give_up(partner)

    async def _receive_all(self, partner: _Partner, connection: FrameStream, nursery: trio.Nursery) -> None:
        """Receive answers while earlier ones are hashed and written. The open requests bound their number."""
        previous = None
        while partner.asks:
            if asks := list(partner.asks)[partner.storing :]:
                asks = asks if asks[0].in_batch else asks[:1]
                answers = [await self._receive_answer(ask, connection) for ask in asks]
                partner.storing += len(asks)
                turn = _Turn(previous, previous := trio.Event(), nursery.cancel_scope)
                nursery.start_soon(self._settle, partner, asks, answers, turn)
            else:
                await partner.asked.wait()
            with trio.move_on_after(IDLE_S):
                while not partner.asks:
                    await partner.asked.wait()

    async def _receive_answer(self, ask: AskPeer, connection: FrameStream) -> ChunkAnswer:
        answer = _expect(await connection.receive_bulk(SILENCE_S), ChunkAnswer)
        self.totals["bytes_in"] += len(answer.data or b"")
        if ask.in_batch and len(answer.data or b"") > SMALL_BYTES_MAX:
            raise FrameError("the peer sent a large chunk for a small file")
        return answer

    async def _settle(
        self, partner: _Partner, asks: list[AskPeer], answers: list[ChunkAnswer], turn: _Turn
    ) -> None:
        """Store the answer to one request, or to a batch, and report it to the swarm."""
        is_right = await self._store(asks, answers)
        peer = partner.link.peer
        if turn.previous is not None:
            await turn.previous.wait()
        if not is_right:
            _log.warning(
                "a peer sent a corrupt file chunk; pausing downloads from that peer for a minute",
                peer=peer.hex()[:8],
            )
            self._give_up(partner, lied=True)
        if not partner.asks:  # the peer has lied, or its link has ended
            turn.connection.cancel()
            return
        for answer in answers:
            partner.asks.popleft()
            report = self.swarm.refused if answer.data is None else self.swarm.answered
            report(peer, trio.current_time())
        partner.storing -= len(asks)
        turn.reported.set()
        partner.asked.notify()

    async def _store(self, asks: list[AskPeer], answers: list[ChunkAnswer]) -> bool:
        """Return False if a chunk does not match its hash."""
        ask = asks[0]
        answer = answers[0]
        if ask.in_batch:
            files = [(a.content, b.data) for a, b in zip(asks, answers, strict=True) if b.data is not None]
            return await self._chunk_store.write_small(files)
        number = answer.number if ask.number == NEXT_CHUNK else ask.number
        return answer.data is None or await self._chunk_store.write_chunk(ask.content, number, answer.data)

    def _give_up(self, partner: _Partner, *, lied: bool = False) -> None:
        if partner.asks:
            partner.asks.clear()
            self.totals["wrong_chunks" if lied else "failed_requests"] += 1
            self.swarm.failed(partner.link.peer, trio.current_time(), lied=lied)

    async def _answer(self, connection: FrameStream) -> None:
        self._answering.add(connection)
        asks: deque[AskChunk] = deque()
        while True:
            while not asks:
                asks += [_expect(message, AskChunk) for message in await connection.receive()]
            if contents := self._take_small(asks):
                found = await self._chunk_store.read_small(contents)
                self.totals["bytes_out"] += sum(len(data or b"") for data in found)
                await self._write(connection, b"".join(encode(ChunkAnswer(0, data)) for data in found))
            else:
                await self._write(connection, await self._answer_to(asks.popleft()))

    def _take_small(self, asks: deque[AskChunk]) -> list[bytes]:
        """Take the first requests, as far as they are for small files that this node holds."""
        contents: list[bytes] = []
        size = 0
        while asks and size < BATCH_BYTES:
            file = self.swarm.files.get(asks[0].content)
            if file is None or file.small_bytes is None or asks[0].number or not file.holds(0):
                break
            contents.append(asks.popleft().content)
            size += file.small_bytes
        return contents

    async def _answer_to(self, ask: AskChunk) -> bytes:
        number = self.swarm.serve(ask.content, ask.number)
        data = None if number is None else await self._chunk_store.read_chunk(ask.content, number)
        self.totals["bytes_out"] += len(data or b"")
        return encode(ChunkAnswer(number or 0, data))

    async def _write(self, connection: FrameStream, frame: bytes) -> None:
        """Send a frame in parts, paced to the rate limit."""
        # Each write costs CPU time, so parts are as large as the rate allows.
        view, size = memoryview(frame), int(min(max(self._rate * PACE_S, PEER_WRITE_BYTES), len(frame)))
        for start in range(0, len(frame), size):
            part, now_s = view[start : start + size], trio.current_time()
            due_s = max(self._next_send_s, now_s - PACE_S)  # make up for short delays
            self._next_send_s = due_s + len(part) / self._rate
            if due_s > now_s:
                await trio.sleep_until(due_s)
            await connection.write_bulk(part)


def _send_asks(connection: FrameStream, asks: Iterable[AskPeer]) -> None:
    # The socket always has space for the open requests, which take at most 11 KB.
    if frames := b"".join(encode(AskChunk(ask.content, ask.number)) for ask in asks):
        send_now(connection.stream, connection.seal(frames))


def _expect[Kind: (AskChunk, ChunkAnswer)](message: Message, kind: type[Kind]) -> Kind:
    if not isinstance(message, kind):
        raise FrameError(f"the peer sent {type(message).__name__}, not {kind.__name__}")
    return message
