"""Join two hosts by a link with a rate, a delay and a queue.

Each host has a TUN device, and a thread relays IP packets between the two. So the kernel's own TCP meets
the full queue and the losses, and the kernel needs no netem module.
"""

import contextlib
import fcntl
import os
import select
import struct
import threading
import time
from collections import deque
from collections.abc import Generator
from typing import NamedTuple

from tests.hosts.namespaces import NotPermitted
from tests.hosts.network import SUBNET, Host

_TUNSETIFF = 0x400454CA
_IFF_TUN = 0x0001
_IFF_NO_PI = 0x1000
_MTU = 1500
_STOP_CHECK_S = 0.2


class Shape(NamedTuple):
    """The rate and the queue hold for each direction. A packet that would wait longer is dropped."""

    kbit_per_s: float
    round_trip_ms: float
    queue_s: float

    @property
    def bytes_per_s(self) -> float:
        return self.kbit_per_s * 1000 / 8

    def __str__(self) -> str:
        return "/".join(f"{value:.10g}" for value in self)


class _Direction:
    def __init__(self, target: int) -> None:
        self.target = target
        self.bytes = 0
        self.in_flight: deque[tuple[float, bytes]] = deque()  # each packet with its time of arrival
        self._busy_until_s = 0.0

    def send(self, packet: bytes, shape: Shape) -> None:
        now_s = time.monotonic()
        if self._busy_until_s - now_s > shape.queue_s:
            return
        self._busy_until_s = max(self._busy_until_s, now_s) + len(packet) / shape.bytes_per_s
        self.in_flight.append((self._busy_until_s + shape.round_trip_ms / 2000, packet))

    def deliver(self) -> float:
        """Deliver the packets that are due, and return the seconds until the next one."""
        while self.in_flight:
            left_s = self.in_flight[0][0] - time.monotonic()
            if left_s > 0:
                return left_s
            _, packet = self.in_flight.popleft()
            self.bytes += len(packet)
            os.write(self.target, packet)
        return _STOP_CHECK_S


class ThinLink:
    """`shape` and `is_cut` may be changed at any time. A cut link silently drops new packets."""

    def __init__(self, hosts: list[Host], devices: list[int], shape: Shape) -> None:
        self.hosts = hosts
        self.shape = shape
        self.is_cut = False
        first, second = devices
        self._by_source = {first: _Direction(second), second: _Direction(first)}

    @property
    def bytes_from(self) -> list[int]:
        """For each host, the IP bytes that the link has delivered from it."""
        return [direction.bytes for direction in self._by_source.values()]

    @property
    def bytes(self) -> int:
        return sum(self.bytes_from)

    def relay(self, stop: threading.Event) -> None:
        poll = select.poll()
        for device in self._by_source:
            poll.register(device, select.POLLIN)
        while not stop.is_set():
            wait_s = min(direction.deliver() for direction in self._by_source.values())
            for device, _ in poll.poll(wait_s * 1000):
                packet = os.read(device, _MTU)
                if not self.is_cut:
                    self._by_source[device].send(packet, self.shape)


@contextlib.contextmanager
def thin_link(shape: Shape) -> Generator[ThinLink]:
    """Provide two new hosts and their link. Raises NotPermitted if the machine does not allow it."""
    with contextlib.ExitStack() as stack:
        hosts = [Host(1), Host(2)]
        for host in hosts:
            stack.callback(host.space.close)
        link = ThinLink(hosts, [stack.enter_context(_device(host)) for host in hosts], shape)
        stop = threading.Event()
        thread = threading.Thread(target=link.relay, args=(stop,), daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop.set)
        yield link


@contextlib.contextmanager
def _device(host: Host) -> Generator[int]:
    """Give the host a TUN device, and yield its file descriptor."""
    try:
        with host.space.entered():
            device = os.open("/dev/net/tun", os.O_RDWR)
    except OSError as error:
        raise NotPermitted(f"cannot open /dev/net/tun ({error.strerror}); run this as root") from error
    try:
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"eth0", _IFF_TUN | _IFF_NO_PI))
        # Without an IPv6 address, the kernel sends no packets of its own. CUBIC is the usual default, and
        # fills a queue, which BBR avoids.
        host.space.run(
            *("ip", "-batch", "-"),
            script=f"""
                link set lo up
                link set eth0 addrgenmode none txqueuelen 10000
                addr add {host.address}/32 dev eth0
                link set eth0 up
                route add {SUBNET}.0/24 dev eth0 congctl cubic
            """,
        )
        yield device
    finally:
        os.close(device)
