"""Which of the nodes that have not confirmed a change are just away."""

from collections.abc import Iterable

from node.core import Core


def away_among(node: Core, unconfirmed: Iterable[str]) -> list[str]:
    """Return the names of members that are neither reached nor watched, such as a sleeping laptop."""
    away = set()
    expected = {node.name}  # two machines can have the same name
    for machine in node.cluster.registry.machines.others():
        if machine.is_present or machine.value.down_after_ms:
            expected.add(machine.value.name)
        else:
            away.add(machine.value.name)
    return [name for name in unconfirmed if name in away and name not in expected]
