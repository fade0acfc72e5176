"""Whether two nodes may link, judged by their `Hello`s. A refusal is (code, reason)."""

from cluster.protocol.items import Holdings
from cluster.protocol.messages import LABELS_PROTOCOL, PROTOCOL_MIN, ZLIB_FEATURE, Hello
from validator import FUTURE_MS_MAX


def protocol_needed(holdings: Holdings) -> int:
    """Return the lowest protocol version that can carry all our records."""
    return LABELS_PROTOCOL if holdings.has_labels else PROTOCOL_MIN


def may_compress(ours: Hello, theirs: Hello) -> bool:
    """Return whether records may be compressed on this connection. Those for files carry none."""
    return all(ZLIB_FEATURE in hello.features and not hello.line for hello in (ours, theirs))


# The reason for a refusal is shown to the users of both nodes, so each text must be true on both sides.
def incompatible(ours: Hello, theirs: Hello, wall_ms: int) -> tuple[str, str] | None:
    """Return the refusal, if any. `wall_ms` is our clock when `theirs` arrived."""
    if min(ours.protocol_max, theirs.protocol_max) < max(ours.protocol_min, theirs.protocol_min):
        versions = " and ".join(f"{hello.protocol_min} to {hello.protocol_max}" for hello in (theirs, ours))
        return "version", f"the protocol versions do not match ({versions}): upgrade the older node"
    if theirs.cluster != ours.cluster:
        return (
            "cluster",
            f"the cluster names differ: {theirs.cluster!r} and {ours.cluster!r}; use the same --cluster",
        )
    if theirs.rules != ours.rules:
        rules = f"{theirs.rules!r} and {ours.rules!r}"
        return "rules", f"the rules for records differ: {rules}; use the same on every node"
    return clock_refusal(hello_offset_ms(ours, theirs, wall_ms))


def hello_offset_ms(ours: Hello, theirs: Hello, wall_ms: int, rtt_s: float = 0.0) -> int:
    """Return how far the peer's clock is ahead of ours, without what the handshake's delay can explain.

    Each side stamps its `Hello` when the connection opens, so the two moments are less than `rtt_s` apart.
    """
    least_ms = theirs.wall_ms - wall_ms
    most_ms = theirs.wall_ms - ours.wall_ms + round(rtt_s * 1000)
    return max(least_ms, min(most_ms, 0))


def clock_refusal(offset_ms: int) -> tuple[str, str] | None:
    if abs(offset_ms) <= FUTURE_MS_MAX:
        return None
    return "clock", (
        f"the clocks differ by {abs(offset_ms) / 1000:.1f} s, and at most {FUTURE_MS_MAX / 1000:.0f} s are "
        "allowed: set the clock of the machine that is wrong"
    )
