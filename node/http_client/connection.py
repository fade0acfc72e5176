"""The `http.client` set-up of all outgoing requests: to nodes, webhooks and file targets."""

import http.client
import socket
import ssl
from base64 import b64encode
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from hashlib import sha256
from urllib.parse import SplitResult, unquote_to_bytes

from cluster.system import tune
from node.http_client.tls import verifying_context

# How long one of a name's several addresses may be silent before the next is tried.
ADDRESS_S = 2.0


def http_connection(
    url: SplitResult, timeout_s: float, context: ssl.SSLContext | None = None, ip: str = ""
) -> http.client.HTTPConnection:
    """Return an unopened connection. It uses TLS if the scheme ends in `https`, as `tus+https` does.

    Without `context`, it trusts the system's certificates. With `ip`, it connects there, and uses the URL's
    host only for TLS and the header `Host`. Raises ValueError for an invalid port.
    """
    host = url.hostname or ""
    connection: _HttpConnection
    if url.scheme.endswith("https"):
        context = context or verifying_context()
        connection = _HttpsConnection(host, url.port or 443, timeout=timeout_s, context=context)
    else:
        connection = _HttpConnection(host, url.port or 80, timeout=timeout_s)
    connection.ip = ip
    return connection


def proxy_connection(
    proxy: SplitResult, url: SplitResult, timeout_s: float, context: ssl.SSLContext | None
) -> http.client.HTTPConnection:
    """Return an unopened connection to an `http://` proxy.

    For an `https` URL, it opens a tunnel. For any other, a request must name the whole URL.
    """
    if url.scheme != "https":
        return http_connection(proxy, timeout_s)
    address = proxy.hostname or "", proxy.port or 80
    connection = http.client.HTTPSConnection(
        *address, timeout=timeout_s, context=context or verifying_context()
    )
    host = (url.hostname or "").encode("idna").decode()
    connection.set_tunnel(host, url.port or 443, {"Host": authority_of(url), **proxy_auth(proxy)})
    return connection


def send_request(
    connection: http.client.HTTPConnection,
    method: str,
    path: str,
    body: bytes | Iterable[bytes] | None,
    headers: Mapping[str, str],
) -> bool:
    """Send a request. Return False if the server closed the connection before it had taken all of it.

    Read the response in either case, because a server may refuse a request as soon as it has seen the head.
    """
    if connection.sock is None:
        connection.connect()  # A failure to connect has no response.
    try:
        connection.request(method, path, body, headers)
    except ConnectionError, ssl.SSLEOFError:  # A write with TLS can raise the second.
        return False
    return True


def authority_of(url: SplitResult) -> str:
    """Return the host and the port as a request names them: in ASCII, and without the login."""
    host = (url.hostname or "").encode("idna").decode()
    if ":" in host:
        host = f"[{host}]"
    return f"{host}:{url.port}" if url.port else host


def proxy_auth(proxy: SplitResult) -> dict[str, str]:
    if proxy.username is None:
        return {}
    return {"Proxy-Authorization": url_auth(proxy)["authorization"]}


class _HttpConnection(http.client.HTTPConnection):
    """A connection that soon passes over a silent address of its host."""

    ip: str
    timeout: float
    source_address: tuple[str, int] | None

    def connect(self) -> None:
        self.sock = _connect((self.ip or self.host, self.port), self.timeout, self.source_address)
        tune(self.sock, socket.IPPROTO_TCP, "TCP_NODELAY", 1)


class _HttpsConnection(http.client.HTTPSConnection, _HttpConnection):
    """The same with TLS: `HTTPSConnection.connect` wraps the socket that the next base class has opened."""


def _connect(address: tuple[str, int], timeout_s: float, source: tuple[str, int] | None) -> socket.socket:
    """Return a socket that is connected to the first of the host's addresses that answers.

    `socket.create_connection` would wait all of `timeout_s` for a machine that is off. Here a silent address
    gets the rest of its time after the others have failed, since it may just be slow.
    """
    found = socket.getaddrinfo(*address, type=socket.SOCK_STREAM)
    first_s = min(ADDRESS_S, timeout_s) if len(found) > 1 else timeout_s
    error = OSError(f"{address[0]} has no address")
    for wait_s in filter(None, (first_s, timeout_s - first_s)):
        silent = []
        for each in found:
            family, kind, protocol, _, where = each
            try:
                with ExitStack() as undo:
                    sock = undo.enter_context(socket.socket(family, kind, protocol))
                    sock.settimeout(wait_s)
                    if source:
                        sock.bind(source)
                    sock.connect(where)
                    sock.settimeout(timeout_s)
                    undo.pop_all()
                    return sock
            except OSError as failed:
                error = failed
                if isinstance(failed, TimeoutError):
                    silent.append(each)
        found = silent
    raise error


def unverified_context() -> ssl.SSLContext:
    """Return a context that checks neither host name nor issuer, for a caller that pins the certificate."""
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
