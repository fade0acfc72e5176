"""Turns a host name with several IP addresses into one `NodeAddress` for each.

- A name is first looked up when a request is about to use it, so a spare node's name delays nobody.
- Once it has an address, lookups run in a thread. One that fails changes nothing, because the DNS server may
  have died with a node.
- A client that was idle waits for those threads, because its old addresses may be somebody else's by now.
- A name with one address stays as it is, and each of its connections looks it up.
- Several addresses may lead to one node. So `NodeAddress.node` keeps the name, and whatever is saved uses it.
"""

import ipaddress
import math
import socket
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import urlsplit

from dayfly.client.request import NodeAddress, no_answer

# A name that is in use is looked up this often even without a failure, because a node may have moved.
REFRESH_S = 60.0

# How long a client waits for new lookups after it has made no request for `REFRESH_S`.
_WAIT_S = 5.0

# A lookup that is this recent also serves a connect, which would otherwise repeat it.
_FRESH_S = 0.1


class _Lookup(NamedTuple):
    ips: list[str]
    error: str
    ended_s: float


_NEVER = _Lookup([], "", -math.inf)


class Resolver:
    """Threads may share it. It has no lock, because a race costs only a second lookup."""

    def __init__(self) -> None:
        # The keys are URLs.
        self._lookups: dict[str, _Lookup] = {}
        self._threads: dict[str, threading.Thread] = {}
        self._awaited: dict[str, tuple[threading.Thread, float]] = {}  # each with its deadline
        self._used_wall_ns = time.time_ns()  # `time.monotonic` stands still while a laptop sleeps.

    def expand(self, addresses: Sequence[NodeAddress]) -> list[NodeAddress]:
        """Replace each name by the addresses that are known for it. This never waits."""
        expanded = list[NodeAddress]()
        for address in addresses:
            lookup = self._lookups.get(address.node, _NEVER)
            if address.ip or len(lookup.ips) < 2:
                expanded.append(address)
            else:
                expanded += [replace(address, ip=ip) for ip in lookup.ips]
        return list(dict.fromkeys(expanded))

    def prepare(self, address: NodeAddress) -> bool:
        """Look a name up if it has no address yet, and return whether it got one."""
        lookup = self._lookups.get(address.node, _NEVER)
        if not _name_in(address.node) or lookup.ips or time.monotonic() - lookup.ended_s <= _FRESH_S:
            return False
        self._look_up(address.node)
        return bool(self._lookups[address.node].ips)

    def renew(self) -> None:
        """Repeat the lookups that are due, before a request. Wait for them only if the client was idle."""
        was_idle = abs(time.time_ns() - self._used_wall_ns) / 1e9 >= REFRESH_S
        for url, lookup in self._lookups.copy().items():
            if was_idle and len(lookup.ips) > 1:
                if self._start(url):
                    self._awaited[url] = (self._threads[url], time.monotonic() + _WAIT_S)
                else:
                    self._look_up(url)
            elif time.monotonic() - lookup.ended_s >= REFRESH_S:
                self._start(url)
        # This comes after `_awaited` is set, so that the requests of other threads wait too.
        self._used_wall_ns = time.time_ns()
        for thread, deadline_s in self._awaited.copy().values():
            thread.join(deadline_s - time.monotonic())

    def refresh(self, address: NodeAddress) -> None:
        """Start a lookup in the background, unless one is under way."""
        if _name_in(address.node):
            self._start(address.node)

    def wait(self, addresses: Sequence[NodeAddress], timeout_s: float) -> None:
        """Wait for the lookups that may replace remembered addresses."""
        for url in {each.node for each in self.expand(addresses) if each.ip}:
            if url in self._threads:
                self._threads[url].join(timeout_s)

    def to_dial(self, address: NodeAddress) -> NodeAddress:
        """Add the result of a lookup that has just ended. Raises NodeUnreachable if that has failed."""
        lookup = self._lookups.get(address.node, _NEVER)
        if address.ip or time.monotonic() - lookup.ended_s > _FRESH_S:
            return address
        if lookup.error:
            raise no_answer(address, OSError(lookup.error))
        if len(lookup.ips) == 1:
            return replace(address, ip=lookup.ips[0])
        return address

    def _start(self, url: str) -> bool:
        """Start a lookup unless one is under way. Return False if no thread can be started."""
        if url in self._threads and self._threads[url].is_alive():
            return True
        thread = threading.Thread(target=self._look_up, args=[url], name="dayfly-dns", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # Python starts no thread while it exits, and `atexit` may still post.
            return False
        self._threads[url] = thread
        return True

    def _look_up(self, url: str) -> None:
        before = self._lookups.get(url, _NEVER).ips
        try:
            found = _ips_of(url)
        except OSError as error:
            self._lookups[url] = _Lookup(before, error.strerror or str(error), time.monotonic())
            return
        # DNS servers rotate their answers, but a client should stay with its node.
        kept = [ip for ip in before if ip in found]
        self._lookups[url] = _Lookup(list(dict.fromkeys(kept + found)), "", time.monotonic())


def _ips_of(url: str) -> list[str]:
    # A program that replaces `getaddrinfo` to override a name may need the port.
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    ips = list[str]()
    for *_, where in socket.getaddrinfo(parts.hostname, port, type=socket.SOCK_STREAM):
        if len(where) == 4 and where[3]:  # A link-local IPv6 address needs its interface.
            ips.append(f"{where[0]}%{where[3]}")
        else:
            ips.append(str(where[0]))
    return ips


@lru_cache
def _name_in(url: str) -> str:
    """Return the URL's host name, or "" if it is invalid or can stand for only one node."""
    try:
        parts = urlsplit(url)
        _ = parts.port  # This raises if the port is invalid.
        host = parts.hostname or ""
        host.encode("idna")
    except ValueError:
        return ""
    if host.rstrip(".").rpartition(".")[2] == "localhost":
        return ""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return host
    return ""
