"""Carry chunks between nodes, as the swarm decides.

A *line* is a second connection to a linked peer, with the same handshake and encryption. One side asks for
chunks, and the other side answers. So a record never waits behind a chunk.

The node that has dialled the link also dials the lines, because its own port may not be reachable.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from random import Random
from typing import Final, Protocol, TypeVar

import structlog
import trio

from cluster.files.swarm import AskPeer, Swarm
from cluster.links.frames import PEER_WRITE_BYTES, FrameStream
from cluster.links.link import Link
from cluster.links.transport import LinkError, link_errors
from cluster.protocol.codec import FrameError, encode
from cluster.protocol.messages import NEXT_CHUNK, AskChunk, ChunkAnswer, Have, Message, OpenLine

_log = structlog.get_logger("dayfly.cluster")

FILES_FEATURE: Final = "files"
"""A node that keeps files names this feature when it introduces itself."""

ASKS, ANSWERS = "asks", "answers"
"""What the node that dials a line does on it."""

LINE_SILENCE_S: Final = 10.0
"""After how many seconds without a byte a request has failed. A line without requests ends after this time,
too."""

_Kind = TypeVar("_Kind", AskChunk, ChunkAnswer)


class ChunkDesk(Protocol):
    """The functions with which lines reach the files of their node."""

    def heard(self, content: bytes) -> None:
        """React to news about what peers hold of a file."""
        ...

    async def read_chunk(self, content: bytes, number: int) -> bytes | None:
        """Read a chunk and check it. Return None if this node no longer has it."""
        ...

    async def write_chunk(self, content: bytes, number: int, data: bytes) -> bool:
        """Store a chunk that a peer has sent. Return False if it does not match its hash."""
        ...


class _Partner:
    """A linked peer that keeps files, and the two lines to it."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.lines: dict[str, trio.CancelScope] = {}  # by what this node does on each
        self.dialling: set[str] = set()
        self.ask: AskPeer | None = None  # waits until the line takes it
        self.ask_until_s = math.inf
        self.bell = trio.Event()


class Lines:
    """All lines of this node.

    Args:
        send: sends a message over the link to a peer.
        dial: opens a line to an address, and passes it to `run_line`. It gets `ASKS` or `ANSWERS`.
        rate: how many bytes a second all lines together may send.
    """

    def __init__(
        self,
        node_id: bytes,
        send: Callable[[bytes, Message], None],
        dial: Callable[[str, str], Awaitable[object]],
        rate: float,
    ) -> None:
        self._sleep = trio.CancelScope()
        self.swarm = Swarm(Random(node_id), lambda: self._sleep.cancel())
        self.totals = dict.fromkeys(("bytes_in", "bytes_out", "wrong_chunks", "failed_requests"), 0)
        self._send = send
        self._dial = dial
        self._rate = rate
        self._next_send_s = -math.inf
        self._partners: dict[bytes, _Partner] = {}
        self._desk: ChunkDesk
        self._nursery: trio.Nursery

    async def run(
        self, desk: ChunkDesk, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Do what the swarm decides, until this task is cancelled. Start it before the first link."""
        self._desk = desk
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            while True:
                self._decide(trio.current_time())
                with trio.CancelScope(deadline=self.swarm.deadline_s) as self._sleep:
                    await trio.sleep_forever()

    def link_up(self, link: Link) -> None:
        """Begin to exchange files with a peer, if both nodes keep files."""
        self.link_down(link.peer)
        if FILES_FEATURE in link.hello.features and FILES_FEATURE in link.ours.features:
            self._partners[link.peer] = _Partner(link)
            self.swarm.link_up(link.peer)

    def link_down(self, peer: bytes) -> None:
        """End the lines to a peer, because its link has ended."""
        if partner := self._partners.pop(peer, None):
            self.swarm.link_down(peer)
            for line in partner.lines.values():
                line.cancel()

    def received(self, peer: bytes, message: Have | OpenLine) -> None:
        """Handle a message about files that has arrived on a link."""
        partner = self._partners.get(peer)
        if partner is not None and isinstance(message, Have):
            self.swarm.heard(peer, message)
            self._desk.heard(message.content)
        elif partner is not None and partner.link.dialled:
            self._open(partner, ANSWERS)

    def refusal(self, peer: bytes) -> tuple[str, str] | None:
        """Return None to accept a line to this peer, or (code, reason) to refuse it."""
        return None if peer in self._partners else ("failed", "only linked nodes exchange files")

    async def run_line(self, line: Link) -> None:
        """Use a line until it ends. It replaces an older line of the same kind."""
        partner = self._partners.get(line.peer)
        if partner is None:
            return
        role = line.ours.line or (ANSWERS if line.hello.line == ASKS else ASKS)
        partner.dialling.discard(role)
        if role in partner.lines:
            partner.lines[role].cancel()
        scope = partner.lines[role] = trio.CancelScope()
        try:
            with scope, suppress(LinkError, FrameError):
                await (self._ask(partner, line.connection) if role == ASKS else self._answer(line.connection))
        except Exception:  # a bug must end only this line, not the node
            _log.exception("a connection for files failed", peer=line.peer.hex()[:8])
        finally:
            if partner.lines.get(role) is scope:
                del partner.lines[role]

    def _decide(self, now_s: float) -> None:
        for peer, partner in self._partners.items():
            if partner.ask is not None and now_s > partner.ask_until_s:  # no line came
                partner.ask = None
                self._failed(peer, now_s)
        for effect in self.swarm.decide(now_s):
            if not isinstance(effect, AskPeer):
                self._send(effect.peer, effect.message)
                continue
            partner = self._partners[effect.peer]
            partner.ask, partner.ask_until_s = effect, now_s + LINE_SILENCE_S
            if ASKS in partner.lines:
                partner.bell.set()
            elif partner.link.dialled:
                self._open(partner, ASKS)
            else:
                self._send(effect.peer, OpenLine())

    def _open(self, partner: _Partner, role: str) -> None:
        async def dial() -> None:
            if await self._dial(partner.link.address, role) is not None:
                partner.dialling.discard(role)

        if role not in partner.dialling:
            partner.dialling.add(role)
            self._nursery.start_soon(dial)

    async def _ask(self, partner: _Partner, connection: FrameStream) -> None:
        """Ask for one chunk after the other, until the swarm has needed none for a while."""
        while True:
            if partner.ask is None:
                partner.bell = trio.Event()
                with trio.move_on_after(LINE_SILENCE_S):
                    await partner.bell.wait()
            ask, partner.ask = partner.ask, None
            if ask is None:
                return
            report: Callable[[bytes, float], None] = self._failed
            try:
                report = await self._fetch(ask, connection)
            finally:
                if self._partners.get(ask.peer) is partner:
                    report(ask.peer, trio.current_time())

    async def _fetch(self, ask: AskPeer, connection: FrameStream) -> Callable[[bytes, float], None]:
        """Ask for a chunk and store it. Return the function that tells the swarm how it went."""
        await connection.write_sealed(connection.seal(encode(AskChunk(ask.content, ask.number))))
        answer = await _receive(connection, ChunkAnswer, LINE_SILENCE_S)
        if answer.data is None:
            return self.swarm.refused
        self.totals["bytes_in"] += len(answer.data)
        number = answer.number if ask.number == NEXT_CHUNK else ask.number
        is_right = await self._desk.write_chunk(ask.content, number, answer.data)
        return self.swarm.answered if is_right else self._lied

    def _failed(self, peer: bytes, now_s: float) -> None:
        self.totals["failed_requests"] += 1
        self.swarm.failed(peer, now_s)

    def _lied(self, peer: bytes, now_s: float) -> None:
        self.totals["wrong_chunks"] += 1
        _log.warning("a peer sent a wrong chunk of a file; it is not asked for a minute", peer=peer.hex()[:8])
        self.swarm.failed(peer, now_s, lied=True)

    async def _answer(self, connection: FrameStream) -> None:
        """Send the chunks for which the peer asks, until it closes the line."""
        while True:
            ask = await _receive(connection, AskChunk, 6 * LINE_SILENCE_S)
            await self._write(connection, await self._answer_to(ask))

    async def _answer_to(self, ask: AskChunk) -> bytes:
        number = self.swarm.serve(ask.content, ask.number)
        data = None if number is None else await self._desk.read_chunk(ask.content, number)
        self.totals["bytes_out"] += len(data or b"")
        return encode(ChunkAnswer(number or 0, data))

    async def _write(self, connection: FrameStream, frame: bytes) -> None:
        """Send a frame in parts, so that all lines together keep to the rate."""
        for start in range(0, len(frame), PEER_WRITE_BYTES):
            part, now_s = frame[start : start + PEER_WRITE_BYTES], trio.current_time()
            due_s = max(self._next_send_s, now_s - 0.02)  # make up for short delays
            self._next_send_s = due_s + len(part) / self._rate
            if due_s > now_s:
                await trio.sleep_until(due_s)
            await connection.write_sealed(connection.seal(part))


async def _receive(connection: FrameStream, kind: type[_Kind], silence_s: float) -> _Kind:
    """Wait for the next message on a line. Raises LinkError or FrameError if the line must end."""
    messages: list[Message] = []
    with link_errors(), trio.fail_after(silence_s) as scope:
        while not (messages := await connection.receive()):
            scope.deadline = trio.current_time() + silence_s
    if len(messages) > 1 or not isinstance(messages[0], kind):
        raise FrameError(f"the peer did not send one {kind.__name__}")
    return messages[0]
