"""Find the client behind a reverse proxy.

Limits and logs know a client by one string. It is a loopback address only for a program that is connected
directly, and not under a name that a neighbour can claim. So no rule needs to know about proxies or names to
tell what is local.
"""

import re
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address
from typing import Final

from api.access.origin import name_of
from api.access.rates import is_own_machine

# A request with one of these may come from another machine, even if the proxy runs on this one.
FORWARDED: Final = frozenset(
    {b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto", b"x-real-ip"}
)

# Follows the loopback address of a client that used one of `Access.untrusted_names`.
BY_NAME: Final = " by host name"

# Entries of `X-Forwarded-For` that are read, from the right.
HOPS_MAX: Final = 8

# A proxy that is pointed at `localhost` uses both in turn.
_LOCALHOST: Final = (IPv4Address("127.0.0.1"), IPv6Address("::1"))

_WITH_PORT: Final = re.compile(r"\[(.+)\](?::[0-9]+)?|([0-9.]+):[0-9]+")


class Sender:
    """The other end of one TCP connection: a client, or a proxy for many.

    Attributes:
        is_trusted: whether `--trusted-proxy` names it.
        untrusted_names: the hosts under which it does not count as local. Empty if it never does.
        plain_client: the client of a request without such a host, and without a header in `FORWARDED`.
        is_unencrypted: whether such a request has come unencrypted from another machine.
    """

    __slots__ = (
        "_address",
        "_is_wire_plain",
        "_trusted",
        "is_trusted",
        "is_unencrypted",
        "plain_client",
        "untrusted_names",
    )

    def __init__(
        self,
        address: str,
        trusted: Sequence[IPv4Network | IPv6Network] = (),
        untrusted_names: frozenset[str] = frozenset(),
    ) -> None:
        self._address = address
        self._trusted = trusted
        self.is_trusted = bool(trusted) and self._trusts(_parse(address))
        # nginx adds no header by itself, so nothing from a proxy's address can count as local.
        self.plain_client = self._as_proxy() if self.is_trusted else address
        self.untrusted_names = untrusted_names if is_own_machine(self.plain_client) else frozenset[str]()
        self._is_wire_plain = self.is_unencrypted = False

    def connected(self, server: str, *, is_tls: bool) -> None:
        """`server` is the address at which the connection arrived."""
        is_here = self._address == server or is_own_machine(self._address)
        # The way from a trusted proxy is the operator's to protect. Its client's way counts.
        self._is_wire_plain = not (is_tls or is_here or self.is_trusted)
        self.is_unencrypted = self._is_wire_plain or (self.is_trusted and not is_tls)

    def came_unencrypted(self, headers: Iterable[tuple[bytes, bytes]]) -> bool:
        """Any proxy is believed about its scheme: a client that lies gives away only its own secret."""
        forwarding = {name: value.lower() for name, value in headers if name in FORWARDED}
        if not forwarding:
            return self.is_unencrypted
        scheme = forwarding.get(b"x-forwarded-proto", b"")
        is_tls = scheme.startswith((b"https", b"wss")) or b"proto=https" in forwarding.get(b"forwarded", b"")
        return self._is_wire_plain or not is_tls

    def client(self, headers: Sequence[tuple[bytes, bytes]]) -> str:
        """Return whom to count a request against. Header names are in lower case."""
        forwarding = [pair for pair in headers if pair[0] in FORWARDED]
        if not forwarding:
            if self.untrusted_names and name_of(dict(headers).get(b"host", b"")) in self.untrusted_names:
                return self._address + BY_NAME
            return self.plain_client
        if not self.is_trusted:
            return self._as_proxy()
        # Proxies pass `Forwarded` and `X-Real-IP` on as the client wrote them, unless told otherwise.
        chain = b",".join(value for name, value in forwarding if name == b"x-forwarded-for")
        client = None
        for entry in reversed(chain.rsplit(b",", HOPS_MAX)[-HOPS_MAX:]):
            hop = _parse(entry.decode("latin-1").strip())
            client = hop or client
            if not self._trusts(hop):  # whatever stands further left, the client has written
                break
        if client is None:
            return self.plain_client
        return f"{client} via proxy" if client.is_loopback else str(client)

    def terminates_tls(self, headers: Iterable[tuple[bytes, bytes]]) -> bool:
        """Return whether a trusted proxy says that its client uses HTTPS."""
        return self.is_trusted and (b"x-forwarded-proto", b"https") in headers

    def _as_proxy(self) -> str:
        return f"proxy at {self._address}" if is_own_machine(self._address) else self._address

    def _trusts(self, address: IPv4Address | IPv6Address | None) -> bool:
        same = _LOCALHOST if address in _LOCALHOST else (address,)
        return any(each is not None and each in network for each in same for network in self._trusted)


def ip_of(client: str) -> str:
    """Return the IP address in a client's name, without the words that `Sender.client` adds to loopback."""
    return client.removeprefix("proxy at ").partition(" ")[0]


def _parse(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address. A port, which some load balancers add, and a zone are dropped."""
    if match := _WITH_PORT.fullmatch(text):
        text = match[1] or match[2]
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
