"""Dial and accept connections, shake hands, and remember refusals for users."""

from collections import Counter
from collections.abc import Awaitable, Callable

import trio
from cachetools import LRUCache
from msgspec.structs import replace

from cluster.address import counted_address, format_address
from cluster.links.encryption import LinkSecurity
from cluster.links.frames import FrameStream
from cluster.links.handshake import HANDSHAKE_TIMEOUT_S, Invited, Refused, shake_hands
from cluster.links.invitations import Invitations
from cluster.links.link import Link
from cluster.links.transport import LinkError, PortClosed, dial, remote_host, socket_ends
from cluster.pacing import LogLimit
from cluster.protocol.engine_io import DialFailed
from cluster.protocol.messages import Hello
from cluster.protocol.replica import Replica
from eventbus.log import Logger

_log = Logger("dayfly.cluster")

# Concurrent inbound handshakes. Further connections are closed at once.
HANDSHAKES_MAX = 64

# Half of the total, so that one host (or /64) cannot keep others out.
HANDSHAKES_PER_ADDRESS_MAX = 32

REFUSALS_MAX = 64


class Connector:
    """Turns connections into links, and hands each to `run_link`.

    Args:
        hello: returns our `Hello` for the peer at an IP address.
        judge: returns (code, reason) to refuse a peer, or None.

    Attributes:
        on_clock_refusal: gets the address, the refusal, and whether we dialled.
    """

    def __init__(
        self,
        replica: Replica,
        hello: Callable[[str], Hello],
        # Our `Hello`, the peer's `Hello`, and whether we made the connection.
        judge: Callable[[Hello, Hello, bool], tuple[str, str] | None],
        run_link: Callable[[Link], Awaitable[None]],
        security: LinkSecurity,
        invitations: Invitations | None = None,
    ) -> None:
        self._replica = replica
        self._hello = hello
        self._judge = judge
        self._run_link = run_link
        self._security = security
        self._invitations = invitations
        self._handshakes: Counter[str] = Counter()  # by `counted_address` of the peer
        self.refused_total = 0
        self.on_clock_refusal: Callable[[str, Refused, bool], None] = lambda *_: None
        self.refusals: LRUCache[str, tuple[str, str]] = LRUCache(REFUSALS_MAX)  # (code, reason) by address
        self._logged = LogLimit(REFUSALS_MAX)

    async def dial(self, address: str, role: str = "") -> DialFailed | None:
        """Run a link until it ends, or return why none came up. A `role` makes it a data connection."""
        try:
            with trio.fail_after(HANDSHAKE_TIMEOUT_S):
                stream = await dial(address)
        except LinkError as error:
            return DialFailed(address, str(error), port_closed=isinstance(error, PortClosed))
        except trio.TooSlowError:
            return DialFailed(address, f"no answer within {HANDSHAKE_TIMEOUT_S:.0f} s")
        try:
            link = await self._introduce(stream, address, dialled=True, role=role)
            if isinstance(link, DialFailed):
                return link
            await self._run_link(link)
            return None
        finally:
            await trio.aclose_forcefully(stream)

    async def accept(self, stream: trio.SocketStream) -> None:
        try:
            try:
                host = remote_host(stream)
            except LinkError:
                return  # the peer is gone already
            counted = counted_address(host)
            if (
                self._handshakes.total() >= HANDSHAKES_MAX
                or self._handshakes[counted] >= HANDSHAKES_PER_ADDRESS_MAX
            ):
                self.refused_total += 1
                return
            self._handshakes[counted] += 1
            try:
                link = await self._introduce(stream, host, dialled=False)
            except Invited as invited:
                if self._invitations is not None:
                    await self._invitations.serve(stream, invited, host)
                return
            finally:
                self._handshakes[counted] -= 1
                self._handshakes += Counter()  # removes addresses with a count of 0
            if isinstance(link, DialFailed):
                self.refused_total += 1
            else:
                await self._run_link(link)
        finally:
            await trio.aclose_forcefully(stream)

    async def _introduce(
        self, stream: trio.SocketStream, address: str, *, dialled: bool, role: str = ""
    ) -> Link | DialFailed:
        """Shake hands. `address` is the one dialled, or the bare IP address of an inbound peer."""
        try:
            host, (local, remote) = remote_host(stream), socket_ends(stream)
        except LinkError as error:
            return DialFailed(address, str(error))
        channel = self._security.channel(dialled=dialled)
        connection, ours = FrameStream(stream, channel), replace(self._hello(host), line=role, local=local)
        try:
            theirs = await shake_hands(
                connection, ours, lambda theirs: self._judge(ours, theirs, dialled), dialled=dialled
            )
            key = self._security.key_of(channel)
            if key is None:
                raise Refused("key", "the peer's key was just removed from our key file", theirs)
        except Refused as refused:
            if not dialled and refused.theirs is not None:
                address = format_address(address, refused.theirs.port)
            if refused.blames_clock:
                self.on_clock_refusal(address, refused, dialled)
            return self._refused(address, refused, ours)
        if not dialled:
            address = format_address(address, theirs.port)
        self.refusals.pop(address, None)
        self.refusals.pop(host, None)  # noted without a port if the peer was refused before its hello
        return Link(
            connection, theirs, ours, address, dialled=dialled, replica=self._replica, key=key, remote=remote
        )

    def _refused(self, address: str, refused: Refused, ours: Hello) -> DialFailed:
        if refused.code == "self" and refused.node_id == ours.node_id:
            return DialFailed(address, refused.reason, is_self=True)
        if refused.code == "duplicate":
            return DialFailed(address, refused.reason, refused.node_id)
        if refused.code in ("failed", "full"):
            return DialFailed(address, refused.reason)
        self.refusals[address] = refused.code, refused.reason
        if self._logged.allows(trio.current_time(), (address, refused.code)):
            _log.warning("link refused", address=address, code=refused.code, reason=refused.reason)
        return DialFailed(address, refused.reason, refused=True)
