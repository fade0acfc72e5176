"""What `--wait` says about other nodes."""

from collections.abc import Collection

from node.inputs.names import plain
from node.process.terminal import tell
from node.schema.reach import Reach

ISOLATED = "this node should have peers and has none"

NAMES_MAX = 8


def listed(names: Collection[str]) -> str:
    return ", ".join([*names][:NAMES_MAX]) + (", …" if len(names) > NAMES_MAX else "")


def tell_lost(reach: Reach | None, risk: str) -> None:
    if reach is not None and reach.lost:
        tell(f"{plain(listed(reach.lost))} {'is' if len(reach.lost) == 1 else 'are'} lost, and {risk}")
