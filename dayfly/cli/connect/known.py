"""Addresses of the commands, which bring the credentials that this user has for them.

The credentials belong to a connection, not to the address: they are looked up for each one, so a restarted
node's new token is found, and they are sent only after the other end has proved who it is.
"""

import http.client
import ssl
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from dayfly.cli.connect.logins import Login, is_pinned, keep_copy, read_logins
from dayfly.client.request import RESPONSE_TIMEOUT_S, CertificateChanged, NodeAddress, connect
from dayfly.running.local import LocalNode, NotThatNode, listed_nodes, proved_connection, running_nodes
from node.http_client.advice import RESET_ADVICE, START_ADVICE
from node.http_client.connection import fingerprint_of, http_connection, unverified_context
from node.http_client.errors import NodeUnreachable

# A node closes a connection whose handshake stalls, as on a machine that swaps. That looks like another
# program on its port, and the command would go on without the token.
_PROOF_ATTEMPTS = 2


@dataclass(frozen=True, slots=True, repr=False)
class KnownAddress(NodeAddress):
    """`user`, `token` and `ca` win over what is known.

    Attributes:
        named: the user gave the address. Then only a `--private` node gets the administrator's token, so
            that `--node` still shows what other nodes allow without credentials.
        only_given: send no known token. An empty `--token "$UNSET"` must not widen the rights.
        proved: the URLs at which a node of this user has answered.
    """

    named: bool = True
    only_given: bool = False
    proved: set[str] = field(default_factory=set[str], compare=False)

    def connection(self, timeout_s: float = RESPONSE_TIMEOUT_S) -> http.client.HTTPConnection:
        return _Connection(self, NodeAddress.connection(self, timeout_s), timeout_s)

    def own_nodes(self) -> list[LocalNode]:
        if self.named and (self.user or self.token or self.ca):
            return []
        return [node for node in listed_nodes() if node.is_at(self.node) and self.is_admin_of(node)]

    def is_admin_of(self, node: LocalNode) -> bool:
        return node.private or (node.guarded and not self.named)

    def login(self) -> Login | None:
        if (self.user or self.token) and (self.ca or (self.named and not self.node.startswith("https:"))):
            return None
        return next((login for login in reversed(read_logins()) if login.serves(self.node)), None)


def login_connection(
    login: Login, timeout_s: float, ca: Path | None = None, ip: str = ""
) -> http.client.HTTPConnection:
    """Return an open connection to the holder of the login's certificate. Raises NodeUnreachable."""
    address = NodeAddress(login.url, ca=ca or (Path(login.ca) if login.ca else None), ip=ip)
    if ca or not login.fingerprint:
        connect(address, connection := address.connection(timeout_s))
        return connection
    connection, der = any_certificate(login.url, timeout_s, ip)
    try:
        require_pinned(login, der)
    except CertificateChanged:
        connection.close()
        raise
    keep_copy(login, der)
    return connection


def require_pinned(login: Login, der: bytes) -> None:
    """Raise CertificateChanged unless `der` is the certificate that the login has pinned."""
    if not is_pinned(login, der):
        raise CertificateChanged(
            f"the certificate of {login.url} has changed since the login, so nothing was sent.\n"
            f"Its SHA-256 fingerprint is now\n{fingerprint_of(der)}\n"
            "If it was replaced on purpose, or another of your nodes has this address now:\n"
            f"dayfly logout {login.url} && dayfly login {login.url}"
        )


def any_certificate(url: str, timeout_s: float, ip: str = "") -> tuple[http.client.HTTPConnection, bytes]:
    """Return an open connection, and the DER that the caller must judge. Raises NodeUnreachable."""
    connection = http_connection(urlsplit(url), timeout_s, unverified_context(), ip)
    sock = connect(NodeAddress(url), connection)
    der = sock.getpeercert(binary_form=True) if isinstance(sock, ssl.SSLSocket) else None
    return connection, der or b""


class _Connection(http.client.HTTPConnection):
    def __init__(self, address: KnownAddress, usual: http.client.HTTPConnection, timeout_s: float) -> None:
        super().__init__(usual.host, usual.port, timeout_s)
        self.default_port = usual.default_port
        self.source_address: tuple[str, int] | None = None
        self._address = address
        self._usual = usual
        self._timeout_s = timeout_s
        self._token = ""

    def connect(self) -> None:
        opened, known = self._open()
        self._token = "" if self._address.only_given else known
        self.sock = opened.sock
        opened.sock = None
        self.sock.settimeout(self._timeout_s)

    def request(self, method: str, url: str, body: Any = None, headers: Any = None, **more: Any) -> None:
        if self.sock is None:
            self.connect()
        known = {"authorization": f"Bearer {self._token}"} if self._token else {}
        super().request(method, url, body, known | dict(headers or {}), **more)

    def _open(self) -> tuple[http.client.HTTPConnection, str]:
        address = self._address
        for _ in range(_PROOF_ATTEMPTS):
            for node in address.own_nodes():  # Read again, because a new certificate brings a new file.
                with suppress(NotThatNode):  # it was killed, or is in another network namespace
                    connection = proved_connection(node, self._timeout_s)
                    address.proved.add(address.node)
                    return connection, node.token
        # A node that restarts has its port a moment before its new file, and would refuse us for good.
        if address.node in address.proved and all(
            address.is_admin_of(node) for node in listed_nodes() if node.is_at(address.node)
        ):
            if any(node.is_at(address.node) for node in running_nodes()):
                raise NodeUnreachable(f"your node at {address.node} closed the connection{RESET_ADVICE}")
            raise NodeUnreachable(f"your node at {address.node} has stopped{START_ADVICE}")
        if login := address.login():
            return login_connection(login, self._timeout_s, address.ca, address.ip), login.token
        self._usual.source_address = self.source_address  # type: ignore[attr-defined]
        self._usual.connect()
        return self._usual, ""
