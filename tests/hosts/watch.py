"""Observe the packets that arrive on the cable of a test host.

This sees packets before the host's packet filter can drop them. It does not see packets that the host itself
sends.
"""

import contextlib
import socket
import struct
from collections import Counter

from tests.background import Background
from tests.hosts.network import Host

_ETH_P_IP = 0x0800
_SYN, _ACK = 0x02, 0x10
_SO_TIMESTAMP, _TIMEVAL = 29, struct.Struct("ll")


class Watch(Background):
    """Count the packets to a host's address until the `with` block ends.

    Attributes:
        connects: for each source address, the times of its attempts to connect (Unix time, seconds). If TCP
            repeats an attempt because no answer came, it counts once.
        others: number of all other packets, by protocol and source address. TCP packets without data are not
            counted.
    """

    def __init__(self, host: Host) -> None:
        super().__init__()
        self._address = socket.inet_aton(host.address)
        with host.space.entered():
            self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ETH_P_IP))
        # The kernel notes the times: after a pause of this thread, many packets would seem to come at once.
        self._socket.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMP, 1)
        self._socket.settimeout(0.1)
        self._seen: set[tuple[str, int, int]] = set()
        self.connects: dict[str, list[float]] = {}
        self.others: Counter[tuple[str, str]] = Counter()

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)
        self._socket.close()

    def run(self) -> None:
        """Count packets until the thread is stopped."""
        while not self.over.is_set():
            with contextlib.suppress(TimeoutError):
                packet, [(_, _, stamp)], _, _ = self._socket.recvmsg(2048, socket.CMSG_SPACE(_TIMEVAL.size))
                if packet[16:20] == self._address:
                    whole_s, micros = _TIMEVAL.unpack(stamp)
                    self._count(packet, whole_s + micros / 1e6)

    def _count(self, packet: bytes, at_s: float) -> None:
        """Count one IPv4 packet. The offsets are from RFC 791 and RFC 9293."""
        source, body = socket.inet_ntoa(packet[12:16]), packet[(packet[0] & 15) * 4 :]
        if packet[9] != socket.IPPROTO_TCP:
            name = {socket.IPPROTO_UDP: "udp", socket.IPPROTO_ICMP: "icmp"}.get(packet[9], str(packet[9]))
            self.others[name, source] += 1
            return
        ports = struct.unpack("!HH", body[:4])
        if body[13] & (_SYN | _ACK) == _SYN:
            if (source, *ports) not in self._seen:
                self._seen.add((source, *ports))
                self.connects.setdefault(source, []).append(at_s)
        elif struct.unpack("!H", packet[2:4])[0] > len(packet) - len(body) + (body[12] >> 4) * 4:
            self.others["tcp payload", source] += 1
