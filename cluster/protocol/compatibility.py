"""Decide whether two nodes may link, by comparing how they introduced themselves."""

from cluster.protocol.items import Holdings
from cluster.protocol.messages import LABELS_PROTOCOL, PROTOCOL_MIN, Hello
from validator import FUTURE_MS_MAX


def protocol_needed(holdings: Holdings) -> int:
    """Return the oldest version of the protocol that a peer must speak, so that it understands all records of
    this node."""
    return LABELS_PROTOCOL if holdings.has_labels else PROTOCOL_MIN


# The reason for a refusal is shown to the users of both nodes, so each text must be true on both sides.
def incompatible(ours: Hello, theirs: Hello, wall_ms: int) -> tuple[str, str] | None:
    """Decide whether two nodes may link, by comparing how they introduced themselves. Return None if they
    may, or (code, reason) if not.

    Args:
        ours: the introduction of this node.
        theirs: the introduction of the other node.
        wall_ms: when `theirs` arrived, in Unix milliseconds.
    """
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
    return clock_refusal(theirs.wall_ms - wall_ms)


def clock_refusal(offset_ms: int) -> tuple[str, str] | None:
    """Return (code, reason) to refuse a link if the clocks of the two nodes differ too much. Otherwise return
    None."""
    if abs(offset_ms) <= FUTURE_MS_MAX:
        return None
    return "clock", (
        f"the clocks differ by {abs(offset_ms) / 1000:.1f} s, and at most {FUTURE_MS_MAX / 1000:.0f} s are "
        "allowed: set the clock of the machine that is wrong"
    )
