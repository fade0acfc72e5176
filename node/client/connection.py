"""The `http.client` set-up of all outgoing requests: to nodes, webhooks and file targets."""

import http.client
import ssl
from base64 import b64encode
from hashlib import sha256
from urllib.parse import SplitResult, unquote_to_bytes


def http_connection(
    url: SplitResult, timeout_s: float, context: ssl.SSLContext | None = None
) -> http.client.HTTPConnection:
    """Return an unopened connection. It uses TLS if the scheme ends in `https`, as `tus+https` does.

    Without `context`, it trusts the system's certificates. Raises ValueError for an invalid port.
    """
    host = url.hostname or ""
    if url.scheme.endswith("https"):
        return http.client.HTTPSConnection(host, url.port or 443, timeout=timeout_s, context=context)
    return http.client.HTTPConnection(host, url.port or 80, timeout=timeout_s)


def unverified_context() -> ssl.SSLContext:
    """For a caller that pins the certificate, which then needs neither the host's name nor a known issuer."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def fingerprint_of(der: bytes) -> str:
    """Return a certificate's fingerprint as browsers and `openssl x509 -fingerprint -sha256` show it."""
    return sha256(der).digest().hex(":").upper()


def basic_auth(user_and_password: bytes) -> dict[str, str]:
    return {"authorization": f"Basic {b64encode(user_and_password).decode()}"}


def url_auth(url: SplitResult) -> dict[str, str]:
    """Return the header for the URL's userinfo, which `http.client` does not send by itself."""
    return basic_auth(unquote_to_bytes(f"{url.username}:{url.password or ''}"))
