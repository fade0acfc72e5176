"""Mutual TLS 1.3 for clusters with a key. Without one a cluster is *open*: plaintext, for anybody."""

import contextlib
import os
import ssl
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, cast

from cluster.discovery.beacon import BeaconCodec, open_beacon_key
from cluster.keys.cluster_key import ClusterKey
from cluster.links.transport import LinkError
from cluster.system import load_certificate

if TYPE_CHECKING:
    from cluster.keys.certificate import Authority

# The largest plaintext of a TLS record (RFC 8446, section 5.1).
TLS_RECORD_BYTES = 16 * 1024

# A node cannot tell a removed machine from one that has missed the new key.
_SAME_KEY = "give both nodes the same key file, unless one was removed"
_OTHER_CLUSTER = (
    "cluster",
    "the peer has our cluster key but another cluster name; give both nodes the same --cluster",
)
_CLOCK = "the clock of one of the two nodes is wrong, so set it"
# The verify codes and OpenSSL reasons below that mean a certificate which is not valid at this time.
_CLOCK_CAUSES = (9, 10, "CERTIFICATE_EXPIRED", "BAD_CERTIFICATE")
_OLD_TLS = ("version", "the peer does not support TLS 1.3, so it is probably not a Dayfly node")

# By verify code of OpenSSL's x509_vfy.h: 7 is a bad signature, 9 not yet valid, 10 expired, 18 to 21 an
# unknown issuer.
_REFUSED_BY_US = {
    7: _OTHER_CLUSTER,
    9: ("certificate", f"the peer's certificate is not valid yet; {_CLOCK}"),
    10: ("certificate", f"the peer's certificate has expired; {_CLOCK}"),
    **dict.fromkeys((18, 19, 20, 21), ("key", f"the peer's key is not in our key file; {_SAME_KEY}")),
}

# By the suffix of OpenSSL's reason. Most are the peer's alerts (RFC 8446, section 6.2); three are found by
# our side when it accepts.
_REFUSED_BY_PEER = {
    "UNKNOWN_CA": ("key", f"our key is not in the peer's key file; {_SAME_KEY}"),
    "DECRYPT_ERROR": _OTHER_CLUSTER,
    "CERTIFICATE_EXPIRED": ("certificate", f"the peer says that our certificate has expired; {_CLOCK}"),
    "BAD_CERTIFICATE": ("certificate", f"the peer says that our certificate is not valid yet; {_CLOCK}"),
    "CERTIFICATE_REQUIRED": ("key", f"the peer got no certificate from this node; {_SAME_KEY}"),
    "DID_NOT_RETURN_A_CERTIFICATE": ("key", f"the peer showed no certificate; {_SAME_KEY}"),
    "UNRECOGNIZED_NAME": ("invitation", "the peer does not know this server name"),
    "PROTOCOL_VERSION": _OLD_TLS,
    "UNSUPPORTED_PROTOCOL": _OLD_TLS,
    "HTTP_REQUEST": ("plain-http", "the peer has sent plain HTTP"),
}


class TlsError(LinkError):
    """A TLS failure, with a `code` for programs and a `reason` for people.

    `blames_clock` is whether a certificate was not valid at this time, so that one of the clocks is wrong.
    """

    def __init__(self, code: str, reason: str, *, blames_clock: bool = False) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason
        self.blames_clock = blames_clock


class TlsChannel:
    """TLS over memory BIOs, so that a connection can write to its socket without awaiting.

    Call `advance` until it returns true, then `seal` and `open`
    (docs/contributing/decisions/0009-tls-without-a-stream.md).

    Attributes:
        is_closed: `open` has met the peer's `close_notify`. `seal` still works.
    """

    def __init__(self, context: ssl.SSLContext, *, dialled: bool, server_name: str | None = None) -> None:
        self._arrived, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._arrived, self._to_send, not dialled, server_name)
        self.is_closed = False

    @property
    def version(self) -> str | None:
        """None during the handshake, and while a later handshake message is incomplete."""
        return self._tls.version()

    @property
    def peer_issuer(self) -> str:
        """The issuer's common name, which identifies the peer's cluster key."""
        certificate = cast("dict[str, Any]", self._tls.getpeercert() or {})
        names: Iterable[tuple[tuple[str, str], ...]] = certificate.get("issuer", ())
        return next((value for rdn in names for name, value in rdn if name == "commonName"), "")

    def advance(self, arrived: bytes) -> bool:
        """Feed the handshake, and return whether our side is done. Then send `outgoing()`, also after a
        TlsError.
        """
        self._arrived.write(arrived)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise _explained(error) from None
        # The peer may still refuse us. Then the first call of `open` raises the error.
        return True

    def outgoing(self) -> bytes:
        return self._to_send.read()

    def seal(self, data: bytes | memoryview) -> bytes:
        try:
            while data and (written := self._tls.write(data)) < len(data):
                data = memoryview(data)[written:]
        except ssl.SSLError:
            pass  # The connection has ended, and the next call of `open` raises the error.
        return self._to_send.read()

    def open(self, data: bytes | memoryview) -> bytes:
        """Decrypt; the result may be empty. Raises LinkError if the peer has closed or the bytes were
        altered.
        """
        self._arrived.write(data)
        parts: list[bytes] = []
        try:
            while part := self._tls.read(TLS_RECORD_BYTES):
                parts.append(part)
            self.is_closed = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.is_closed = True
        except ssl.SSLError as error:
            raise _explained(error) from None
        if self.is_closed and not parts:
            raise LinkError("closed by the peer")
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def open_into(self, data: bytes, room: memoryview) -> int:
        """Decrypt into `room`, and return the count of bytes. `open` gives what did not fit."""
        self._arrived.write(data)
        count = 0
        try:
            # Given a buffer, `read` returns a count, which its annotation does not say.
            while count < len(room) and (read := self._tls.read(len(room) - count, room[count:])):
                count += cast("int", read)
        except ssl.SSLWantReadError, ssl.SSLZeroReturnError:
            pass
        except ssl.SSLError as error:
            raise _explained(error) from None
        return count


def _explained(error: ssl.SSLError) -> TlsError:
    if isinstance(error, ssl.SSLCertVerificationError):
        unknown = (
            "certificate",
            f"the peer is probably not a Dayfly node: its certificate is wrong ({error.verify_message})",
        )
        code, reason = _REFUSED_BY_US.get(error.verify_code, unknown)
        return TlsError(code, reason, blames_clock=error.verify_code in _CLOCK_CAUSES)
    for ending, (code, reason) in _REFUSED_BY_PEER.items():
        if (error.reason or "").endswith(ending):
            return TlsError(code, reason, blames_clock=ending in _CLOCK_CAUSES)
    return TlsError(
        "failed",
        f"cannot encrypt the link to the peer: {(error.reason or str(error)).replace('_', ' ').lower()}",
    )


class LinkSecurity:
    """The cluster keys, and this node's certificate, which it renews."""

    def __init__(self, cluster: str, keys: Sequence[ClusterKey], wall_ms: Callable[[], int]) -> None:
        self._cluster = cluster
        self._wall_ms = wall_ms
        self.beacons = BeaconCodec([open_beacon_key(cluster)])  # the same object when keys are replaced
        self._contexts: dict[bool, ssl.SSLContext] = {}  # True: connections that we dial
        self._fresh_ms = range(0)  # when the certificate need not be renewed
        self._authorities: list[Authority] = []
        self.session_secrets: list[bytes] = []  # sign the logins of clients
        self.keys: tuple[ClusterKey, ...] = ()
        self.use(keys)

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the key in use; empty in an open cluster."""
        return next(iter(self.accepted), "")

    @property
    def accepted(self) -> list[str]:
        return [authority.fingerprint for authority in self._authorities]

    def use(self, keys: Sequence[ClusterKey]) -> None:
        """Replace the keys, unless `keys` is empty. On OSError (too many open files) the old ones stay."""
        if not keys:
            return
        from cluster.keys.certificate import Authority  # 40 ms, not needed without keys

        authorities = [Authority(key, self._cluster) for key in keys]
        self._issue(authorities)
        self._authorities, self.keys = authorities, tuple(keys)
        self.beacons.use([key.derive("beacon", self._cluster) for key in keys])
        self.session_secrets = [key.derive("session", self._cluster) for key in keys]

    def channel(self, *, dialled: bool) -> TlsChannel | None:
        """Return None in an open cluster."""
        if not self._authorities:
            return None
        if self._wall_ms() not in self._fresh_ms:
            with contextlib.suppress(OSError):  # too many open files; the old one is valid for another 12 h
                self._issue(self._authorities)
        return TlsChannel(self._contexts[dialled], dialled=dialled)

    def key_of(self, channel: TlsChannel | None) -> str | None:
        """Return the fingerprint of the peer's key; empty in an open cluster."""
        if channel is None:
            return ""
        found = channel.peer_issuer
        # None if the key was removed from our key file during the handshake.
        return next((a.fingerprint for a in self._authorities if a.name == found), None)

    def _issue(self, authorities: Sequence[Authority]) -> None:
        from cluster.keys.certificate import ENTROPY_BYTES, RENEW_MS  # slow import, see `use`

        now_ms = self._wall_ms()
        certificate, private_key = authorities[0].issue(now_ms, os.urandom(ENTROPY_BYTES))
        accepted = [authority.certificate for authority in authorities]
        self._contexts = {
            dialled: make_context(certificate, private_key, accepted, dialled=dialled)
            for dialled in (False, True)
        }
        self._fresh_ms = range(now_ms, now_ms + RENEW_MS)


def make_context(
    certificate: bytes, private_key: bytes, authorities: Iterable[bytes], *, dialled: bool
) -> ssl.SSLContext:
    """Return the TLS context for one side of a link.

    The certificate and its key are PEM, and the accepted `authorities` DER.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT if dialled else ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # a certificate names no host, so there is none to check
    context.verify_mode = ssl.CERT_REQUIRED
    if not dialled:
        context.num_tickets = 0  # no resumed sessions: a peer that comes back is checked against today's keys
    context.load_verify_locations(cadata=b"".join(authorities))
    load_certificate(context, certificate, private_key)
    return context
