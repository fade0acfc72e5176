"""Which nodes count for a file, besides the peers."""

from typing import NamedTuple

from cluster.engine.engine import Engine
from cluster.files.routes import keeps_files


class FarNode(NamedTuple):
    """A node that is reached only through others. `via` names the node before it."""

    id: bytes
    name: str
    via: str
    keeps_files: bool


class Census:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def far(self) -> list[FarNode]:
        """Return the nodes behind the peers, sorted by name. Empty above `--mesh-max`."""
        engine = self._engine
        far = [
            FarNode(node, known.profile.name, known.via, keeps_files(engine.topology, node))
            for node, known in engine.roster.present.items()
            if node not in engine.membership.peers
        ]
        return sorted(far, key=lambda node: node.name)

    @property
    def size(self) -> int:
        """How many nodes `wait=all` counts before any has answered."""
        return self._engine.receipt_size

    @property
    def unnamed(self) -> int:
        """How many of them are neither peers nor far nodes. 0 above `--mesh-max`."""
        known = 1 + len(self._engine.membership.peers) + len(self.far())
        return 0 if self._engine.liveness.uses_facts else max(self.size - known, 0)
