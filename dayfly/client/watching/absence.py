"""Tells a watch that it was away for longer than records live.

All times are a node's, so the program's own clock may be wrong. The later of two times counts:

- The time in the last checkpoint. A quiet feed gets one only every 20 s, and a short run gets none.
- The time of the last contact, which is estimated with the monotonic clock. It falls behind while a laptop
  sleeps with its node, when the node's clock is set, and while a node does not send its clock.
"""

import struct
import time
from base64 import urlsafe_b64decode
from collections.abc import Callable
from http.client import HTTPMessage

import msgspec

from dayfly.client.progress import WatchState
from dayfly.client.watching.stream import SILENCE_S
from node.inputs.duration import duration_text

# A checkpoint begins with its version, and the first and last time that it covers (api/feeds/checkpoint.py).
_CHECKPOINT_HEAD = struct.Struct(">Bqq")


class _Limits(msgspec.Struct, frozen=True):
    ttl_ms: int = 0


class NodeClock(msgspec.Struct):
    """What a watch reads from `/v1/node`, or from the headers of a stream."""

    wall_ms: int
    ready: bool = True
    limits: _Limits = _Limits()


class Absence:
    """Call `check` or `check_stream` at each connection, and `note_contact` whenever lines arrive."""

    def __init__(self, resume: WatchState | None, warn: Callable[[str], None]) -> None:
        self._warn = warn
        # A watch that has never reached a node is away since its call. 0 means that the time is unknown.
        self._contact_ms = 0 if resume is None else (resume.contact_ms or resume.called_ms)
        self._offset_ms: int | None = None  # from the monotonic clock to the node's
        self._ttl_ms = 0

    def check_stream(self, headers: HTTPMessage, checkpoint: str) -> None:
        """`check` the clock in the headers of a stream. `checkpoint` is the last before this connection."""
        self._contact_ms = max(self._contact_ms, _checkpoint_ms(checkpoint))
        try:
            wall_ms = int(headers.get("dayfly-wall-ms", ""))
            ttl_ms = int(headers.get("dayfly-ttl-ms", ""))
        except ValueError:  # A proxy may drop them, and the watch works without them.
            return
        self.check(NodeClock(wall_ms, limits=_Limits(ttl_ms)))

    def check(self, clock: NodeClock) -> None:
        """Warn if the last contact lies more than the TTL before this answer of a node."""
        self._ttl_ms = clock.limits.ttl_ms
        self._advance(clock.wall_ms, self._ttl_ms)
        self._offset_ms = clock.wall_ms - _monotonic_ms()

    def note_contact(self) -> int:
        """Return the node's time now, or 0 if that is unknown."""
        if self._offset_ms is None:
            return 0
        # A process that was frozen first reads old lines from its socket. They must not hide its absence.
        self._advance(_monotonic_ms() + self._offset_ms, max(self._ttl_ms, SILENCE_S * 1000))
        return self._contact_ms

    def _advance(self, now_ms: int, away_max_ms: float) -> None:
        away_ms = now_ms - self._contact_ms
        if self._contact_ms and self._ttl_ms and away_ms > away_max_ms:
            self._warn(
                f"records may have expired unseen during a break of {duration_text(away_ms)}; "
                f"the TTL is {duration_text(self._ttl_ms)}"
            )
        self._contact_ms = now_ms


def _checkpoint_ms(checkpoint: str) -> int:
    try:
        version, _, cutoff_ms = _CHECKPOINT_HEAD.unpack_from(urlsafe_b64decode(checkpoint + "=="))
    except ValueError, struct.error:
        return 0
    return int(cutoff_ms) if version == 1 else 0


def _monotonic_ms() -> int:
    return time.monotonic_ns() // 1_000_000
