"""The rule for stored times: one that lies in the future does not count.

A clock that is ahead for a moment leaves times behind that would hold things up until they come: the last
heartbeat, a rate limit, a report. So whoever reads the time at which something happened asks this first. A
time that may lie ahead, such as a due time or the end of a pause, is judged by when it was written. So while
a clock is ahead, checks ring early and pauses end early. The pauses hold again after the correction.

If this is stamped in the future:

- the last report of a check: the check keeps its state, and its period counts from when the node noticed.
- the last heartbeat or request to a destination: the next request goes out at once, without waiting for a
  rate limit or a backoff. What was sent is not sent again.
- the creation of a destination: it gets what is posted from now on.
- the start of a pause: it holds for ten minutes after the node has noticed, or for its own length if that is
  less. Once the clock is within two minutes of the stamp, it holds until its stated end.
- the notice that a machine is down: the machine still posts that it is back.
- the last post to a name, by over a minute: a scheduled message under it is refused, unless it is a check.
  A value is stamped after it (`SeriesOrder`).

To a clock that is behind, every time is from the future. So the rule applies only to reading: it is no reason
to write or delete anything, and no merge uses it. Definitions, destinations, tombstones and revocations
always count. The stamps of records have their own rule (`TimeWindow`).
"""

from validator.size_and_time import FUTURE_MS_MAX


def is_from_the_future(time_ms: int, wall_ms: int) -> bool:
    """Return whether a stored time lies so far ahead that no clock which nodes tolerate can have given it."""
    return time_ms > wall_ms + 2 * FUTURE_MS_MAX


def is_set_back(stored_ms: int, new_ms: int, wall_ms: int) -> bool:
    """Return whether only the stored time is from the future, so that the new one counts as the later."""
    return is_from_the_future(stored_ms, wall_ms) and not is_from_the_future(new_ms, wall_ms)
