"""Find out whether clients' posts may have expired before another node had them. No I/O and no clock.

A post is *pending* until a peer *agrees*: a ping shows that both nodes hold the same records in a window of
time that includes the post. A push proves nothing, because its link may have been dead for seconds. No state
is kept for a record, only the *span* from the first pending time stamp to the last.

    event                                       effect
    a post                                      The span grows.
    a peer agrees                               The span shrinks, or ends.
    the first post expires after an outage      The span ends, and a *loss* begins or is prolonged.
    the first post gets old without an outage   It leaves the span, because the status shows a backlog.
    a corrected clock ends a young post         A loss begins, despite any agreement.
    one TTL after the next link                 The loss ends.

An *outage* is any time without a link, so a restart or a sleep is one too. Invariants:

1. A loss outlasts all posts of the span that it has ended, so those need no further watch.
2. A loss keeps its `lost_ms` while it lasts, and the next loss has another. So each is told once. Only a
   corrected clock can replace it, by a loss that reaches further back.
3. On a cluster's only watched member, a loss is dismissed as it begins, and only the log tells of it. All
   other members may be away there, so a time without a link is no fault.

Two boards that boot with the same old time agree with each other, and still lose their posts when their
clocks are set. So a step of the clock counts as a correction if all of these hold (`ClockWatch`):

- It ends the latest post of this run in the first half of that post's life. A suspend is no step.
- The node has not reached some member since its start.
- The node started less than an hour ago, or a peer has refused its clock without having accepted it since
  the clock's previous jump.

Any other step is taken for a virtual machine that resumes, so agreed posts that it ends are lost in silence.
A loss also reaches no destination if no linked node can send for about a minute before the loss ends.

A loss can begin although all posts have arrived:

- The node loses its power or its link, or sleeps, within about 8 s of a post, and stays away for a TTL. A
  clean stop first waits about a second for an agreement. A laptop asks sooner (`delivery_probes.py`), so on a
  LAN it can sleep half a second after a lone post, or 1.5 s after several.
- The node keeps retracting for a whole TTL, while each of its peers keeps posting or retracting.
- A backlog or a full store has kept the nodes from agreeing.
- The clock was ahead by a TTL only for a while.
- A virtual machine resumes after a TTL, and meets the three conditions above.

Times are Unix milliseconds by this node's clock, and 0 means none. So a jump forward ends a span exactly if
it ends the first post.
"""

from collections.abc import Callable, Sized
from typing import Literal

from msgspec import Struct

from cluster.engine.contacts import SLEEP_S
from cluster.membership.peers import PING_BUSY_S
from cluster.registry.machines import TimeMs
from validator import FUTURE_MS_MAX


class UnsentNote(Struct, frozen=True):
    """The attributes of `Unsent` that must survive a restart."""

    first_ms: TimeMs = 0
    lost_ms: TimeMs = 0
    ends_ms: TimeMs = 0
    format: Literal[1] = 1


class Unsent:
    """The pending posts of this node, and their loss. `peers` is a live view.

    Attributes:
        first_ms, last_ms: the span.
        lost_ms: the time stamp from which posts may be lost.
        ends_ms: when the loss ends; 0 until a peer is linked again.
        dismissed_ms: the `lost_ms` of the latest loss that was dismissed as it began.
    """

    def __init__(self, peers: Sized, ttl_ms: int, is_only_watched: Callable[[], bool]) -> None:
        self.first_ms = 0
        self.last_ms = 0
        self.lost_ms = 0
        self.ends_ms = 0
        self.dismissed_ms = 0
        self._peers = peers
        self._is_only_watched = is_only_watched
        self._ttl_ms = ttl_ms
        # So long without a comparison is a sleep. Even with a short TTL, it exceeds the time between pings.
        self._sleep_ms = min(SLEEP_S * 1000, max(ttl_ms / 2, 2 * PING_BUSY_S * 1000))
        self._had_outage = False  # since `first_ms`
        self._compared_ms = 0  # the latest comparison with any peer
        self._run_first_ms = 0  # the first and the latest post of this run, whether pending or not
        self._run_last_ms = 0

    @property
    def note(self) -> UnsentNote:
        return UnsentNote(self.first_ms, self.lost_ms, self.ends_ms)

    def is_pending_before(self, time_ms: int, wall_ms: int) -> bool:
        """Return whether a comparison must reach back beyond this time to prevent a loss.

        An ordinary ping leaves out the records that are about to expire.
        """
        return self._had_outage and 0 < self.first_ms < time_ms and not self._has_expired(wall_ms)

    def restore(self, note: UnsentNote, newest_ms: int) -> None:
        """Go on after a restart. The newest record's time stands for `last_ms`, which each post changes."""
        self.first_ms = note.first_ms
        self.last_ms = max(note.first_ms, newest_ms) if note.first_ms else 0
        self.lost_ms = note.lost_ms
        self.ends_ms = note.ends_ms
        self._had_outage = True

    def posted(self, first_ms: int, last_ms: int) -> None:
        """Note new posts, by their least and greatest time stamp."""
        if not self.first_ms:
            self.first_ms = first_ms
            self._had_outage = not self._peers
        self.first_ms = min(self.first_ms, first_ms)
        self.last_ms = max(self.last_ms, last_ms)
        self._run_first_ms = min(self._run_first_ms or first_ms, first_ms)
        self._run_last_ms = last_ms

    def link_down(self) -> None:
        if not self._peers:
            self._had_outage = True

    def compared(self, lower_ms: int, upper_ms: int, wall_ms: int, *, agrees: bool) -> None:
        """Note a comparison with a peer of the records from `lower_ms` until just before `upper_ms`."""
        # After a sleep, a new link can come up before the last dead one has timed out.
        if wall_ms - max(self._compared_ms, self.first_ms) > self._sleep_ms:
            self._had_outage = True
        self._compared_ms = wall_ms
        self.update(wall_ms)
        if self.lost_ms and not self.ends_ms:
            self.ends_ms = wall_ms + self._ttl_ms
        if not self.first_ms or lower_ms >= upper_ms:
            return
        if not self._had_outage:
            self._drop_before(lower_ms)
        # The absence of an expired post on both sides is no agreement on it.
        if agrees and lower_ms <= self.first_ms < upper_ms and not self._has_expired(wall_ms):
            self._drop_before(upper_ms)
            self._had_outage = False

    def restamped(self, first_ms: int, wall_ms: int) -> None:
        """Note that the posts from the far future have new time stamps, from `first_ms` on."""
        if self.first_ms:
            self.first_ms = min(self.first_ms, first_ms)
            self.last_ms = min(self.last_ms, wall_ms + FUTURE_MS_MAX)

    def clock_corrected(self, from_ms: int, to_ms: int) -> None:
        """Begin a loss if this step of the clock has ended the latest post in the first half of its life.

        An agreement does not help here, because that peer had the same wrong clock.
        """
        last_ms = self._run_last_ms
        if last_ms and from_ms < last_ms + self._ttl_ms / 2 and last_ms + self._ttl_ms <= to_ms:
            self.posted(max(self._run_first_ms, from_ms - self._ttl_ms), last_ms)
            self.lost_ms = min(self.lost_ms, self.first_ms)
            self.lose()
            self._run_first_ms = 0
            self._run_last_ms = 0

    def update(self, wall_ms: int) -> None:
        """Begin or end a loss if its time has come."""
        if self.ends_ms and wall_ms >= self.ends_ms:
            self.dismiss()
        if self._had_outage and self._has_expired(wall_ms):
            self.lose()

    def lose(self) -> None:
        """Count the pending posts as lost."""
        if not self.first_ms:
            return
        if self._is_only_watched():
            self.dismissed_ms = self.first_ms
        else:
            self.lost_ms = self.lost_ms or self.first_ms
            self.ends_ms = 0
        self._drop_before(self.last_ms + 1)

    def dismiss(self) -> None:
        self.lost_ms = 0
        self.ends_ms = 0

    def _has_expired(self, wall_ms: int) -> bool:
        return self.first_ms + self._ttl_ms <= wall_ms

    def _drop_before(self, time_ms: int) -> None:
        if time_ms > self.last_ms:
            self.first_ms = 0
            self.last_ms = 0
        else:
            self.first_ms = max(self.first_ms, time_ms)
