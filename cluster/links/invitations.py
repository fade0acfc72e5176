"""Both ends of an invitation on the peer port.

The guest's TLS server name is `FINGERPRINT.invite`. Such a connection leaves the link handshake before TLS
begins, and gets a context that trusts only the authority derived from that invitation. After mutual TLS 1.3,
each message is a line of JSON: the host sends an empty `Reply`, the guest a `Guest`, the host a last `Reply`.
"""

import contextlib
import os
from collections.abc import Callable

import msgspec
import trio

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from cluster.keys.invitation import Invitation, InvitationBook
from cluster.links.encryption import TlsChannel, TlsError, make_context
from cluster.links.frames import FrameStream
from cluster.links.handshake import HANDSHAKE_TIMEOUT_S, INVITE_SUFFIX, Invited
from cluster.links.slots import Slot
from cluster.links.transport import LinkError, dial
from cluster.protocol.engine_io import Now
from eventbus.log import Logger

_log = Logger("dayfly.cluster")

VERSION = 1

GUEST_BYTES_MAX = 4 * 1024
# Room for the hashes of a full token table.
REPLY_BYTES_MAX = 4 * 1024 * 1024

# A fatal `unrecognized_name` alert (RFC 8446, section 6).
_UNKNOWN_NAME = bytes([21, 3, 3, 0, 2, 2, 112])

_NEW_ONE = "get a new one with: dayfly invite"


class Guest(msgspec.Struct, frozen=True):
    """A running node that wants only the key also gives its cluster name and rules as `member_of`, and the
    fingerprints of its `key` and of those that it has `retired`."""

    version: int
    name: str
    member_of: str = ""
    key: str = ""
    retired: list[str] = []


class Welcome(msgspec.Struct, frozen=True):
    """What a guest gets.

    Attributes:
        name: the inviting node's.
        keys: the lines of the key file.
        settings: those that all nodes share, as in `dayfly.toml`.
        signing_keys: the text of `--validator-key-file`.
        tokens: for a member, the hashes of the tokens that stay valid.
        removed: for a member, the nodes to forget.
        rules: for a member, the digests of the notification rules that stay.
    """

    name: str
    keys: list[str]
    settings: dict[str, str]
    signing_keys: str = ""
    peers: list[str] = []
    tokens: list[bytes] = []
    removed: list[str] = []
    rules: list[bytes] = []

    def __repr__(self) -> str:
        return f"Welcome({self.name!r})"


class Reply(msgspec.Struct, frozen=True):
    refusal: str = ""
    welcome: Welcome | None = None


class InvitationRefused(Exception):
    """The message names the cause and the fix."""


class InviterUnreachable(Exception):
    """No address of the invitation leads to a node."""


class _Talk:
    """Lines of JSON over an invitation's TLS. All methods raise LinkError."""

    def __init__(self, stream: trio.SocketStream, key: ClusterKey, wall_ms: int, *, dialled: bool) -> None:
        from cluster.keys.certificate import ENTROPY_BYTES, Authority  # 40 ms, not needed without keys

        authority = Authority(key, INVITE_SUFFIX)
        own = authority.issue(wall_ms, os.urandom(ENTROPY_BYTES))
        context = make_context(*own, [authority.certificate], dialled=dialled)
        name = key.fingerprint + INVITE_SUFFIX if dialled else None
        self._tls = TlsChannel(context, dialled=dialled, server_name=name)
        self._wire = FrameStream(stream)

    async def start(self, arrived: bytes = b"") -> None:
        await self._wire.start_tls(self._tls, arrived)
        await self._wire.write_sealed(self._tls.outgoing())

    async def send(self, message: Guest | Reply) -> None:
        await self._wire.write_sealed(self._tls.seal(msgspec.json.encode(message) + b"\n"))

    async def receive[T](self, kind: type[T], bytes_max: int) -> T:
        line = self._tls.open(b"")
        while not line.endswith(b"\n") and len(line) <= bytes_max:
            line += self._tls.open(await self._wire.read_sealed())
        try:
            return msgspec.json.decode(line, type=kind)
        except ValueError, RecursionError:
            raise LinkError("its message is not understood; install the same release on both") from None


class Invitations:
    """The inviting end."""

    def __init__(self, clock: Callable[[], Now]) -> None:
        self._clock = clock
        self._book = InvitationBook()
        self._welcome: Callable[[Guest], Reply] = lambda _: Reply("this node has invited nobody")

    def issue(self, count: int, life_s: float, welcome: Callable[[Guest], Reply]) -> list[ClusterKey]:
        """Replace the open invitations. A refusal from `welcome` does not use one up."""
        keys, now = [ClusterKey(os.urandom(SECRET_BYTES)) for _ in range(count)], self._clock()
        self._book.issue(keys, life_s, now.s, now.wall_ms)
        self._welcome = welcome
        return keys

    def withdraw(self, reason: str) -> None:
        now = self._clock()
        self._book.withdraw(reason, now.s, now.wall_ms)

    async def serve(self, stream: trio.SocketStream, invited: Invited, host: str, slot: Slot) -> None:
        key = self._book.key(invited.name)
        # OSError: too many open files for a TLS context.
        with trio.move_on_after(HANDSHAKE_TIMEOUT_S) as limit, contextlib.suppress(LinkError, OSError):
            if key is None:
                await FrameStream(stream).write_sealed(_UNKNOWN_NAME)
                return
            talk = _Talk(stream, key, self._clock().wall_ms, dialled=False)
            await talk.start(invited.arrived)
            slot.is_authenticated = True
            # The time begins anew, because a reply that is cut off has still used up the invitation.
            limit.deadline = trio.current_time() + HANDSHAKE_TIMEOUT_S
            await talk.send(Reply())
            guest = await talk.receive(Guest, GUEST_BYTES_MAX)
            await talk.send(self._answer(invited.name, guest, host))

    def _answer(self, name: str, guest: Guest, host: str) -> Reply:
        """Welcome or refuse a guest.

        This has no checkpoint, so of two guests with one invitation only one is welcome.
        """
        now, who = self._clock(), "".join(filter(str.isprintable, guest.name[:64]))
        if refusal := self._book.refusal(name, now.s, now.wall_ms):
            return Reply(f"{refusal}; {_NEW_ONE}")
        if guest.version != VERSION:
            return Reply("the inviting node has another release of Dayfly; install the same on both")
        try:
            reply = self._welcome(guest)
        except ImportError as error:  # an upgrade has replaced the files of the running node
            _log.error("cannot answer an invitation; restart the node", error=str(error))
            return Reply(f"the inviting node cannot load a part of Dayfly; restart it, then {_NEW_ONE}")
        if reply.welcome is not None:
            self._book.use(name, f"{who} at {host}")
            event = "a node took the cluster key" if guest.member_of else "a machine joined"
            _log.info(f"{event} by invitation", name=who, address=host)
        return reply


async def accept_invitation(invitation: Invitation, guest: Guest, wall_ms: int) -> tuple[Welcome, str]:
    """Use the invitation up. Also return the address that led to the inviter.

    Raises InvitationRefused or InviterUnreachable.
    """
    async with contextlib.AsyncExitStack() as streams:
        talk, address = await _reach(invitation, wall_ms, streams)
        try:
            with trio.fail_after(HANDSHAKE_TIMEOUT_S):
                await talk.send(guest)
                reply = await talk.receive(Reply, REPLY_BYTES_MAX)
        except (LinkError, trio.TooSlowError) as error:
            why = str(error) or "no answer"
            raise InviterUnreachable(f"the connection to {address} broke ({why}); {_NEW_ONE}") from None
    if reply.welcome is None:
        raise InvitationRefused(reply.refusal)
    return reply.welcome, address


async def _reach(
    invitation: Invitation, wall_ms: int, streams: contextlib.AsyncExitStack
) -> tuple[_Talk, str]:
    """Try all addresses at once, and return the first whose node proves that it knows the secret."""
    reached: list[tuple[_Talk, str]] = []
    errors = dict.fromkeys(invitation.addresses, LinkError(f"no answer within {HANDSHAKE_TIMEOUT_S:.0f} s"))

    async def attempt(address: str) -> None:
        try:
            stream = await streams.enter_async_context(await dial(address))
            talk = _Talk(stream, invitation.key, wall_ms, dialled=True)
            await talk.start()
            await talk.receive(Reply, GUEST_BYTES_MAX)
        except LinkError as error:
            errors[address] = error
        else:
            reached.append((talk, address))
            nursery.cancel_scope.cancel()

    with trio.move_on_after(HANDSHAKE_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for each in invitation.addresses:
                nursery.start_soon(attempt, each)
    if reached:
        return reached[0]
    raise _failure(errors)


def _failure(errors: dict[str, LinkError]) -> Exception:
    for address, error in errors.items():
        if isinstance(error, TlsError) and error.blames_clock:
            return InvitationRefused(f"this machine's clock and that of {address} differ by a day; set them")
    for address, error in errors.items():
        if isinstance(error, TlsError) and error.code in ("invitation", "key"):
            return InvitationRefused(
                f"the node at {address} does not know this invitation: the line was altered, "
                f"or the node has restarted; {_NEW_ONE}"
            )
    tried = "".join(f"  {address}: {error}\n" for address, error in errors.items())
    return InviterUnreachable(
        f"cannot reach the inviting node; the invitation is not used up\n{tried}"
        "Check that it runs, and that its firewall allows this TCP port.\n"
        "Behind NAT, name its outer address: dayfly invite --address HOST:PORT"
    )
