"""The certificate of a node's client ports, which a reload can replace.

Each pair of files gets a TLS context of its own. Loading a pair into the context in use would break that
context if the pair is unusable, and would let clients resume sessions of the old certificate.
"""

import ssl
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from api import server_context
from eventbus.log import Logger
from node.core import Core
from node.http_client.connection import fingerprint_of, unverified_context
from node.settings.certificates import PEM_BYTES_MAX, Expiry

_NO_DATES = (
    "the certificate is malformed, so the node cannot read its dates and will not warn before it expires"
)

_log = Logger("dayfly.node")


class ServedCertificate:
    """Loads the files, and keeps `node.certificate` current. Raises ValueError, which names the fix."""

    def __init__(self, node: Core, certificate: Path, key: Path | None) -> None:
        self._node = node
        self._certificate = certificate
        self._key = key
        # The digests come first. If a file is replaced while it loads, the next reload then sees a change.
        self._digests = self._read_digests()
        self._context = server_context(certificate, key)
        node.certificate = _shown_by(self._context)
        node.issuer_expiry = self._read_issuer_expiry()

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection."""
        return self._context

    def reload(self) -> str:
        """Serve the files if they have changed, and return the result for the user.

        Raises ValueError if a file is missing or unusable. The old certificate then stays in use.
        """
        digests = self._read_digests()
        if digests.items() <= self._digests.items():
            if missing := [str(path) for path in self._digests if path not in digests]:
                fix = "move it back, or restart the node with the new path"
                raise ValueError(f"{' and '.join(missing)} not found; {fix}")
            return "the certificate is unchanged"
        context = server_context(self._certificate, self._key)
        shown = _shown_by(context)
        has_dates, fingerprint = self._check_dates(shown), fingerprint_of(shown)
        self._digests, self._context, self._node.certificate = digests, context, shown
        self._node.issuer_expiry = self._read_issuer_expiry()
        _log.info("certificate reloaded", sha256=fingerprint)
        result = f"certificate reloaded, with the SHA-256 fingerprint {fingerprint}"
        if has_dates:
            return result
        _log.warning(_NO_DATES)
        return f"{result}; warning: {_NO_DATES}"

    def _read_digests(self) -> dict[Path, bytes]:
        """Return the digest of each file that exists. It is empty if the file cannot be read."""
        digests = {}
        for path in filter(None, (self._certificate, self._key)):
            try:
                if path.is_file():  # Opening a pipe would block the event loop.
                    with path.open("rb") as file:
                        digests[path] = sha256(file.read(PEM_BYTES_MAX)).digest()
            except OSError:
                digests[path] = b""
        return digests

    def _read_issuer_expiry(self) -> Expiry | None:
        from node.settings.self_signed import issuer_expiry  # most nodes do not need `cryptography`

        with suppress(OSError):
            if self._certificate.is_file():
                with self._certificate.open("rb") as file:
                    return issuer_expiry(file.read(PEM_BYTES_MAX))
        return None

    def _check_dates(self, der: bytes) -> bool:
        """Raise ValueError if the certificate is not valid now. Return whether its dates can be read."""
        from cryptography import x509  # most nodes do not need it

        from node.settings.self_signed import MALFORMED

        try:
            found = x509.load_der_x509_certificate(der)
            start, end = found.not_valid_before_utc, found.not_valid_after_utc
        except MALFORMED:
            return False
        now_s = self._node.wall_ms() / 1000
        if now_s > end.timestamp():
            raise ValueError(f"the certificate in {self._certificate} expired on {end:%Y-%m-%d}; renew it")
        if now_s < start.timestamp():
            raise ValueError(
                f"the certificate in {self._certificate} is not valid before {start:%Y-%m-%d %H:%M:%S} UTC; "
                "reload then, or check this machine's clock"
            )
        return True


def _shown_by(context: ssl.SSLContext) -> bytes:
    """Return the certificate that clients of `context` get, as DER. Raises ValueError.

    Python's `ssl` tells that only to a client, so this does a handshake in memory.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = context.wrap_bio(to_server, to_client, server_side=True)
    client = unverified_context().wrap_bio(to_client, to_server)
    try:
        # With a retry of the hello, or with TLS 1.2, the client needs three turns.
        for side in (client, server) * 3:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError as error:
        raise ValueError(f"no client can use --http-cert ({error.reason}); make another one") from None
    return client.getpeercert(binary_form=True) or b""
