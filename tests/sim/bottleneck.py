"""One direction of a thin link: a router's queue that drains at a fixed rate.

All connections that cross it share the queue. As with CUBIC, a sender with enough data keeps the queue full.
As in slow start, the senders fill it at twice the rate of the link. Packets are lost only beside an upload.
"""

from math import ceil
from random import Random

PACKET_BYTES = 1448
HEADER_BYTES = 52  # IP and TCP, with timestamps

# On a faster link, the packets of so many seconds arrive as one part, which saves events.
PART_S = 0.1

# The share of parts that a queue drops once an upload has filled it.
UPLOAD_LOSS = 0.03
# Linux retransmits at the earliest so long after an acknowledgement was due.
RTO_MARGIN_S = 0.2


class Bottleneck:
    def __init__(self, kbit_per_s: float, round_trip_s: float, queue_s: float, rng: Random) -> None:
        self.bytes_per_s = kbit_per_s * 1000 / 8
        self.part_bytes = PACKET_BYTES * ceil(self.bytes_per_s * PART_S / PACKET_BYTES)
        self.upload_since_s: float | None = None  # since when somebody else's upload shares the queue
        self.carried_bytes = 0
        self._one_way_s = round_trip_s / 2
        self._queue_s = queue_s
        self._rng = rng
        self._empty_s = 0.0  # when the nodes' last queued byte leaves
        self._entered_s = 0.0  # when it has entered the queue

    def carry(self, payload_bytes: int, now_s: float) -> float:
        """Queue a part, and return when it arrives."""
        size = payload_bytes + HEADER_BYTES * max(ceil(payload_bytes / PACKET_BYTES), 1)
        self.carried_bytes += size
        share = 1.0 if self.upload_since_s is None else 0.5
        sending_s = size / (self.bytes_per_s * share)
        self._entered_s = max(self._entered_s, now_s) + sending_s / 2
        upload_s = self._upload_s(now_s)
        self._empty_s = max(self._empty_s, now_s + upload_s) + sending_s
        arrival_s = self._empty_s + self._one_way_s
        if upload_s == self._queue_s and self._rng.random() < UPLOAD_LOSS:
            arrival_s += self._queue_s + 2 * self._one_way_s + RTO_MARGIN_S
        return arrival_s

    @property
    def room_s(self) -> float:
        """When the queue has room for the next part."""
        return max(self._empty_s - self._queue_s, self._entered_s)

    def delay_s(self, now_s: float) -> float:
        """Return how long a small packet takes now."""
        return max(self._empty_s - now_s, self._upload_s(now_s)) + self._one_way_s

    def _upload_s(self, now_s: float) -> float:
        """Return how much of the queue the upload fills. It starts at 1.5 times the rate of the link."""
        if self.upload_since_s is None:
            return 0.0
        return min((now_s - self.upload_since_s) / 2, self._queue_s)
