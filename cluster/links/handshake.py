"""The handshake of a link.

1. TLS, if the cluster has a key. A peer without the key learns nothing more.
2. The dialler sends `Hello`.
3. The listener answers `Hello`, or `Bye` with a reason.
4. The dialler sends `Ready`, or `Bye`. After `Ready` the link is up.
"""

import contextlib
import re
import struct
from collections.abc import Callable

import trio

from cluster.links.encryption import TlsChannel, TlsError
from cluster.links.frames import FrameStream
from cluster.links.transport import LinkError
from cluster.protocol.codec import EncryptedError, FrameError, encode
from cluster.protocol.compatibility import may_compress
from cluster.protocol.messages import Bye, ClockClaim, Hello, Message, Ready

# For the connect and the handshake together: three round trips of 3 s, and two losses. `slots.py` keeps
# silent strangers from using that time against peers.
HANDSHAKE_TIMEOUT_S = 30.0

# Sent in plaintext, so that a node without a key can read it.
WE_ENCRYPT = Bye(
    "encrypted", "the cluster's links are encrypted; start this node with the cluster's key file"
)

# The peer never decodes this; it only sees that the bytes are not TLS.
WE_ARE_OPEN = Bye("open", "this node has no cluster key")

# When TLS fails for a certificate's dates, the node that was dialled ends the connection with this mark and
# its Unix time in ms (8 bytes, big-endian). Its certificate has shown that time already, but `ssl` does not
# return a certificate that it refuses.
_TIME_MARK = b"dayfly-time-1"
TIME_WAIT_S = 10.0

# A member sends its `ClockClaim` just before that, because the reader stops at the time.
_CLAIM_MARK = b"dayfly-claim-1"
_CLAIM = struct.Struct(f">{len(_CLAIM_MARK)}sBI")

INVITE_SUFFIX = ".invite"

# A server name after its length, as in the first bytes of a ClientHello (RFC 6066, section 3). An
# `sni_callback` would print a traceback for each stranger whose server name is not ASCII.
_INVITE_NAME = re.compile(rb"\x00\x17([0-9a-f]{16})" + re.escape(INVITE_SUFFIX.encode()))


def no_handshake(waited_s: float) -> str:
    """Return the reason for a connection that stays silent.

    With its post-quantum key share, the first message of TLS fills a packet. So it is lost on a path that
    drops large packets and sends no ICMP, although the connect has worked.
    """
    return f"no handshake within {waited_s:.0f} s; that node may be frozen, or the MTU too high for the path"


class Refused(Exception):
    """A failed handshake. `theirs`, `node_id`, `wall_ms` and `claim` describe the peer, if known.

    `blames_clock` is whether one of the two clocks is wrong, as the TLS handshake or the `Hello` showed.
    """

    def __init__(
        self,
        code: str,
        reason: str,
        theirs: Hello | None = None,
        node_id: bytes | None = None,
        wall_ms: int | None = None,
        claim: ClockClaim | None = None,
        *,
        blames_clock: bool = False,
    ) -> None:
        super().__init__(reason)
        self.blames_clock = blames_clock or code == "clock"
        self.code = code
        self.reason = reason
        self.theirs = theirs
        self.node_id = node_id if theirs is None else theirs.node_id
        self.wall_ms = wall_ms if theirs is None else theirs.wall_ms
        self.claim = claim if theirs is None else theirs.clock


class Invited(Exception):
    """The peer wants no link: `arrived` begins a TLS handshake for the invitation `name`."""

    def __init__(self, name: str, arrived: bytes) -> None:
        super().__init__(name)
        self.name = name
        self.arrived = arrived


def goodbye(refusal: tuple[str, str], ours: Hello) -> Bye:
    code, reason = refusal
    # With our node id, the peer knows which node is at this address, and does not connect again and again.
    # The peer gets no `Hello`: it may have lost a link that still exists for us, and would take the `Hello`
    # for the start of a new one.
    node_id = ours.node_id if code in ("duplicate", "self") else None
    if code == "clock":
        return Bye(code, reason, node_id, ours.wall_ms, ours.clock)
    return Bye(code, reason, node_id)


async def shake_hands(
    connection: FrameStream,
    ours: Hello,
    judge: Callable[[Hello], tuple[str, str] | None],
    *,
    dialled: bool,
    connect_s: float = 0.0,
) -> tuple[Hello, float]:
    """Return the peer's `Hello`, and the seconds that the answer to ours took.

    Raises Refused or Invited; the caller must then close the connection.
    `judge` returns (code, reason) to refuse the peer, or None. `connect_s` is the time that is used up.
    """
    theirs: Hello | None = None
    try:
        with trio.fail_at(trio.current_time() + HANDSHAKE_TIMEOUT_S - connect_s):
            if connection.tls is not None:
                await _start_tls(connection, connection.tls, dialled=dialled)
            sent_s = trio.current_time()
            if dialled:
                await _send(connection, ours)
            theirs = _expect(await connection.receive_one(), Hello)
            refusal = judge(theirs)
            if refusal is None:
                connection.allow_large_frames(compressed=may_compress(ours, theirs))
            if refusal is None and not dialled:
                sent_s = trio.current_time()
                await _send(connection, ours)
                _expect(await connection.receive_one(), Ready)
            if refusal is not None:
                await _send(connection, goodbye(refusal, ours))
            elif dialled:
                await _send(connection, Ready())
    except Refused as refused:
        raise Refused(
            refused.code, refused.reason, theirs, refused.node_id, refused.wall_ms, refused.claim
        ) from None
    except trio.TooSlowError:
        raise Refused("failed", no_handshake(HANDSHAKE_TIMEOUT_S), theirs) from None
    except TlsError as error:
        wall_ms = None
        claim = None
        if error.blames_clock and dialled:
            wall_ms, claim = await _read_time(connection)
        elif error.blames_clock:
            await _send_last(connection, _time_bytes(ours))
        raise Refused(
            error.code, error.reason, theirs, wall_ms=wall_ms, claim=claim, blames_clock=error.blames_clock
        ) from error
    except EncryptedError as error:
        await _send_last(connection, encode(WE_ARE_OPEN))
        reason = "the peer encrypts its links and this node has no key; start both with the same key file"
        raise Refused("encrypted", reason) from error
    except (LinkError, FrameError) as error:
        raise Refused("failed", f"handshake failed: {error}", theirs) from error
    if refusal is not None:
        raise Refused(*refusal, theirs)
    return theirs, trio.current_time() - sent_s


def _time_bytes(ours: Hello) -> bytes:
    """Return the bytes with which this node ends a TLS handshake that has failed for a clock."""
    claim = b"" if ours.clock is None else _CLAIM.pack(_CLAIM_MARK, ours.clock.standing, ours.clock.running_s)
    return claim + _TIME_MARK + ours.wall_ms.to_bytes(8, "big")


async def _read_time(connection: FrameStream) -> tuple[int | None, ClockClaim | None]:
    """Return the time and the claim with which the peer ends a failed TLS handshake, if it sends them."""
    size = _CLAIM.size + len(_TIME_MARK) + 8
    tail = b""
    with trio.move_on_after(TIME_WAIT_S), contextlib.suppress(LinkError):
        while not tail[:-8].endswith(_TIME_MARK):
            tail = (tail + await connection.read_sealed())[-size:]
        wall_ms = int.from_bytes(tail[-8:], "big")
        if len(tail) < size or not tail.startswith(_CLAIM_MARK):
            return wall_ms, None
        _, standing, running_s = _CLAIM.unpack_from(tail)
        return wall_ms, ClockClaim(standing, running_s)
    return None, None


async def _start_tls(connection: FrameStream, tls: TlsChannel, *, dialled: bool) -> None:
    arrived, first = b"", True
    while True:
        try:
            done = tls.advance(arrived)
        except TlsError:
            await _send_last(connection, tls.outgoing())
            raise
        # The last bytes of the TLS handshake may stay in `tls`, to be sent together with the first message.
        if done:
            connection.decode_after_tls(tls)
            return
        if outgoing := tls.outgoing():
            await connection.write_sealed(outgoing)
        arrived = await connection.read_sealed()
        if first and arrived[0] not in _TLS_FIRST_BYTES:
            await _send_last(connection, b"" if dialled else encode(WE_ENCRYPT))
            raise _not_encrypted(arrived)
        if first and not dialled and (invite := _INVITE_NAME.search(arrived)):
            raise Invited(invite[1].decode(), arrived)
        first = False


# The content types alert and handshake (RFC 8446, section 5.1).
_TLS_FIRST_BYTES = (0x15, 0x16)


def _not_encrypted(arrived: bytes) -> TlsError:
    """Guess from its first bytes why the peer does not speak TLS."""
    # A message of Dayfly begins with 0, the highest byte of its length.
    if arrived[0] == 0:
        return TlsError(
            "open", "the peer has no cluster key and we have one; start both nodes with the same key file"
        )
    if arrived.startswith(b"HTTP/"):
        return TlsError("failed", "the peer speaks HTTP; use the node's peer port, not its HTTP port")
    return TlsError("failed", "the peer does not speak TLS, so it is probably not a Dayfly node")


async def _send_last(connection: FrameStream, data: bytes) -> None:
    """Send the last bytes, and ignore errors: the peer may be gone."""
    with contextlib.suppress(LinkError):
        await connection.write_sealed(data)


async def _send(connection: FrameStream, message: Message) -> None:
    await connection.write_sealed(connection.seal(encode(message)))


def _expect[Kind: (Hello, Ready)](message: Message, kind: type[Kind]) -> Kind:
    if isinstance(message, kind):
        return message
    if isinstance(message, Bye):
        reason = f"the peer refused this node: {message.reason}"
        raise Refused(
            message.code, reason, node_id=message.node_id, wall_ms=message.wall_ms, claim=message.clock
        )
    raise Refused("failed", f"the peer sent {type(message).__name__}, not {kind.__name__}")
