"""Which addresses count as the local network, for a port that only `--lan` has opened."""

from collections.abc import Callable, Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

import ifaddr
from cachetools import TTLCache, cached

from cluster.address import CACHED_ADDRESSES_MAX, IPV6_PREFIX_BITS, PRIVATE_BLOCKS, parse_address


def is_on_lan(host: str, joined: Callable[[], Iterable[str]]) -> bool:
    """Return whether an IP address is loopback or private, in a subnet of this machine, or a `--join` host.

    `joined` returns the `ip:port` of each address that `--join` leads to.
    """
    address, is_private = _classified(host)
    if address is None or is_private:
        return is_private
    return any(address in subnet for subnet in _own_subnets()) or any(
        address == _classified(parse_address(each)[0])[0] for each in joined()
    )


@lru_cache(CACHED_ADDRESSES_MAX)
def _classified(host: str) -> tuple[IPv4Address | IPv6Address | None, bool]:
    """Return the address, and whether it is local on every machine."""
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return None, False
    is_private = any(address in block for block in PRIVATE_BLOCKS)
    return address, is_private or address.is_loopback or address.is_link_local


# Interfaces come and go, but listing them for each request would cost more than the request.
@cached(TTLCache[object, list[IPv4Network | IPv6Network]](1, ttl=1.0))
def _own_subnets() -> list[IPv4Network | IPv6Network]:
    try:
        ips = [ip for adapter in ifaddr.get_adapters() for ip in adapter.ips]
    except OSError:  # too many open files
        return []
    own = ((ip.ip if isinstance(ip.ip, str) else ip.ip[0], ip.network_prefix) for ip in ips)
    # DHCPv6 gives out single addresses of a /64.
    return [ip_network((ip, min(bits, IPV6_PREFIX_BITS)), strict=False) for ip, bits in own]
