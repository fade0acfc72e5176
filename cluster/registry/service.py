"""`node.cluster.registry`: write entries, and learn how far they have come."""

from collections.abc import Callable, Sequence

from cluster.config import ClusterConfig
from cluster.engine.engine import Engine
from cluster.protocol import engine_io as io
from cluster.protocol.messages import PROFILE_FEATURES_MAX, REGISTRY_FEATURE
from cluster.protocol.table_messages import REGISTRY_ENTRIES_MAX, KeyVersion, RegistryEntry, RegistryPoll
from cluster.registry.machines import Machines
from cluster.registry.table import RegistryTable
from cluster.status import PeerView
from cluster.tables.confirmation import Confirmation
from cluster.tables.service import TableService


class Registry(TableService[RegistryEntry]):
    """The registry of a running node.

    Each of `listeners` gets the entries that have changed, or none if a member has come or gone. A listener
    must not block.
    """

    def __init__(
        self,
        config: ClusterConfig,
        engine: Engine,
        feed: Callable[[io.Input], None],
        peers: Callable[[], list[PeerView]],
    ) -> None:
        super().__init__(config, engine, engine.registry, feed, peers)
        self.table: RegistryTable = engine.registry_table
        self.machines: Machines = engine.machines
        self.listeners: list[Callable[[Sequence[RegistryEntry]], None]] = []

    @property
    def is_ready(self) -> bool:
        return self._engine.ready and not self._exchange.awaited

    def write(self, entries: Sequence[RegistryEntry]) -> None:
        self._feed(io.ChangeTable(REGISTRY_FEATURE, entries))

    async def confirm(self, keys: Sequence[str]) -> Confirmation:
        """Ask all nodes whether they hold what this node holds under these keys."""
        wanted = [KeyVersion(key, held.version) for key in keys if (held := self.table.get(key)) is not None]
        polls = [
            RegistryPoll(*self._new_poll(), wanted[start : start + REGISTRY_ENTRIES_MAX])
            for start in range(0, max(len(wanted), 1), REGISTRY_ENTRIES_MAX)
        ]
        return await self._confirm(polls, len(wanted))

    def _old_nodes(self, views: Sequence[PeerView]) -> set[str]:
        # A profile with as many features as it can hold may have lost this one.
        profiles = {node: known.profile for node, known in self._engine.roster.present.items()}
        features = {
            n: p.features for n, p in profiles.items() if p.name and len(p.features) < PROFILE_FEATURES_MAX
        }
        features |= {node: peer.hello.features for node, peer in self._engine.membership.peers.items()}
        return {node.hex() for node, its in features.items() if REGISTRY_FEATURE not in its}

    def _changed(self, effect: io.TableChanged) -> None:
        for listener in self.listeners:
            listener(effect.entries)
