"""The MQTT messages that wait for a node, and the copies among them.

A broker queues few messages beyond those that it has sent and that are unacknowledged, and drops the rest.
So a burst, or what arrives during a node's outage, has to wait in the bridge.
"""

import threading
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final
from zlib import crc32

from dayfly.bridges.rules import Incoming, unshared
from dayfly.bridges.source import Report

# This is also MQTT's Receive Maximum, which cannot exceed 65,535.
WAITING_MAX: Final = 65_000
WAITING_BYTES_MAX: Final = 64 * 1024 * 1024

_BATCH_MAX: Final = 500
_BATCH_BYTES: Final = 256 * 1024

# mosquitto's default `max_queued_messages`, less some room for packets that are not messages.
_UNSENT_MAX: Final = 900
_MESSAGES_PER_PROBE: Final = 300

# The identifier of every shared subscription.
_SHARED: Final = 1


@dataclass(slots=True)
class Delivery:
    """A message that the broker has sent.

    Attributes:
        digest: a hash of its topic and payload.
        connection: the last one that brought it. An acknowledgement is valid only there.
        incoming: None if it is skipped or done.
        size: the bytes that it counts for in the backlog.
    """

    mid: int
    qos: int
    digest: int
    connection: object
    incoming: Incoming | None = None
    size: int = 0
    is_done: bool = False


class Backlog:
    """A bounded queue from paho's thread to the one that posts.

    `acknowledge` returns False if the delivery's connection has ended.
    """

    def __init__(self, acknowledge: Callable[[Delivery], bool], report: Report) -> None:
        self._acknowledge = acknowledge
        self._report = report
        self._changed = threading.Condition()
        self._waiting = deque[Delivery]()  # It includes the batch that is being posted.
        self._bytes = 0
        self._unacknowledged: dict[int, Delivery] = {}  # by packet id
        self._was_full = False

    def __len__(self) -> int:
        return len(self._waiting)

    def is_full(self) -> bool:
        return len(self._waiting) >= WAITING_MAX or self._bytes >= WAITING_BYTES_MAX

    def put(self, delivery: Delivery) -> None:
        """Add a message. While the backlog is full, this waits, and so nothing is read from the broker."""
        with self._changed:
            self._changed.wait_for(lambda: not self.is_full())
            self._waiting.append(delivery)
            self._bytes += delivery.size
            if delivery.qos:
                self._unacknowledged[delivery.mid] = delivery
            if self.is_full() and not self._was_full:
                self._was_full = True
                self._report(
                    f"warning: the bridge is full, with {len(self):,} messages ({self._bytes >> 20} MiB) "
                    "that wait for a node; the broker may drop further ones, and only its log tells "
                    "(mosquitto: raise max_queued_messages)"
                )
            self._changed.notify_all()

    def resume(self, repeat: Delivery) -> bool:
        """Return whether a message that the broker sends again is here already. If so, that one stands in."""
        with self._changed:
            first = self._unacknowledged.get(repeat.mid)
            if first is None or first.digest != repeat.digest:
                return False
            first.connection = repeat.connection
            if first.is_done:
                self._settle(first)
            return True

    def forget_session(self) -> None:
        """Note that the broker has lost the session. The waiting messages are now the only copies."""
        with self._changed:
            self._unacknowledged.clear()

    def next_batch(self, timeout_s: float) -> list[Delivery]:
        """Return the oldest messages, if any come in time. They stay until `finish`."""
        batch: list[Delivery] = []
        size = 0
        with self._changed:
            self._changed.wait_for(lambda: self._waiting, timeout_s)
            for delivery in self._waiting:
                batch.append(delivery)
                size += delivery.size
                if len(batch) == _BATCH_MAX or size >= _BATCH_BYTES:
                    break
        return batch

    def finish(self, batch: Sequence[Delivery]) -> None:
        """Remove and acknowledge the last batch, which a node has stored."""
        with self._changed:
            for delivery in batch:
                self._waiting.popleft()
                self._bytes -= delivery.size
                delivery.incoming, delivery.is_done = None, True
                self._settle(delivery)
            if self._was_full and not self._waiting:
                self._was_full = False
                self._report("the bridge has caught up")
            self._changed.notify_all()

    def _settle(self, delivery: Delivery) -> None:
        if self._acknowledge(delivery) and self._unacknowledged.get(delivery.mid) is delivery:
            del self._unacknowledged[delivery.mid]


class Burst:
    """Tells when a connection may lack messages that the broker counts as sent.

    mosquitto drops each packet for a client while 1,000 others wait for the socket. It keeps such a message,
    but sends it again only on the next connection. The answer to a probe comes behind all that waits. So no
    more can have waited than arrive between one probe and the answer to the next.

    `probe` sends a request that changes nothing, and returns its packet id.
    """

    def __init__(self, probe: Callable[[], int | None]) -> None:
        self._probe = probe
        self._probe_mid: int | None = None
        self._messages = 0  # since the last answered probe was sent
        self._at_probe = 0  # `_messages` when the unanswered one was sent
        self._is_overrun = False
        self._mid = 0
        self._has_gap = False

    def count(self, mid: int) -> None:
        """Note a message. With QoS 0, its packet id is 0."""
        self._messages += 1
        self._is_overrun |= self._messages >= _UNSENT_MAX
        if mid:
            self._has_gap |= self._is_overrun and mid != self._mid % 0xFFFF + 1
            self._mid = mid
        if self._probe_mid is None and self._messages >= _MESSAGES_PER_PROBE:
            self._probe_mid, self._at_probe = self._probe(), self._messages

    def take_answer(self, mid: int) -> bool:
        """Note an answer of the broker, and return whether it is the probe's."""
        if mid != self._probe_mid:
            return False
        self._probe_mid = None
        self._messages -= self._at_probe
        return True

    def may_lack(self, *, is_over: bool) -> bool:
        """`is_over` says that the messages have paused. Until then, only a gap in the packet ids counts."""
        return self._has_gap or (self._is_overrun and is_over)


def identifier_of(topic_filter: str) -> int:
    """Return the subscription identifier of a filter, which is the same in every run and has 28 bits."""
    if unshared(topic_filter) != topic_filter:
        return _SHARED
    return 1 << 27 | crc32(topic_filter.encode()) >> 5


class Overlaps:
    """Finds the copies that one connection brings because the session has subscriptions of earlier runs.

    mosquitto sends a copy for each matching subscription, one after another. A message that was queued before
    the newer subscription has only the older one's copy, and a sensor may well repeat itself. So a run of
    equal copies stands for as many messages as any one subscription has brought.
    """

    def __init__(self) -> None:
        self._digest = 0
        self._brought = Counter[int]()  # by subscription identifier, in the present run

    def is_copy(self, digest: int, identifiers: Sequence[int]) -> bool:
        """Count a delivery, and return whether another subscription has already brought its message."""
        # A shared subscription gets only some messages, and one without an identifier may have got one since.
        if not identifiers or _SHARED in identifiers:
            return False
        if digest != self._digest:
            self._digest = digest
            self._brought.clear()
        messages = max(self._brought.values(), default=0)
        self._brought.update(set(identifiers))
        return max(self._brought.values()) == messages
