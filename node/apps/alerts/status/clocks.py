"""The status's warnings about members whose clocks differ from this node's."""

from collections.abc import Iterable

from cluster.membership.clock_disputes import DisputingMember
from node.inputs.duration import rough_duration_text
from node.schema.notify import WarningView

CLOCK_RISK = "a step forward by more than the TTL ends that node's records, so copy them first"
_FIX = f"compare `date` on both machines, and set the clock that is wrong; {CLOCK_RISK}"


def clock_warnings(members: Iterable[DisputingMember]) -> list[WarningView]:
    """Return one warning for each member. Both sides of a dispute show it, since either may be wrong."""
    return [
        WarningView(
            f"the clock of {name} {_difference(ahead_ms)} this node's, so expired records stay on the disk",
            _FIX,
        )
        for name, ahead_ms in members
    ]


def _difference(ahead_ms: int | None) -> str:
    if ahead_ms is None:
        return "differs from"
    # In whole minutes, so that the text stays the same from one handshake to the next.
    span = rough_duration_text(round(abs(ahead_ms) / 60_000) * 60_000)
    return f"is {span} ahead of" if ahead_ms > 0 else f"is {span} behind"
