"""Report rows of the journal that are damaged or unreadable, and ask peers for their records."""

import math

from cluster.protocol.engine_io import Now
from cluster.service import ClusterService
from eventbus import EventBus, RecordLost
from eventbus.log import Logger
from storage import JournalStore

_log = Logger("dayfly.journal")

REQUEST_EVERY_S = 2.0


class Repairs:
    """The records that peers send arrive through admission, like all others."""

    def __init__(self, store: JournalStore, bus: EventBus, cluster: ClusterService) -> None:
        self._store = store
        self._bus = bus
        self._cluster = cluster
        self._met: set[bytes] = set()  # the linked peers that `on_link_up` has seen
        self._damaged_s: float | None = None  # when the node started, or last found a bad row
        self._due_s = -math.inf
        self._logged_total = 0
        self._logged_trouble = ""

    def on_link_up(self, wall_ms: int) -> None:
        """Note a peer that comes with too few records to have those that were lost."""
        links = self._cluster.links
        if self._store.loss.has_unknown(wall_ms):
            for peer in links.keys() - self._met:
                if 2 * links[peer].hello.records <= self._store.statistics().records:
                    self._store.loss.add_new_peer(links[peer].hello.name)
            self._store.writer.save_loss()
        self._met = set(links)

    def step(self, now: Now) -> None:
        """Call this after each sweep. The store cannot publish losses itself, as listeners read it too."""
        self._bus.publish(*(RecordLost(stub.seq, stub.key) for stub in self._store.take_lost()))
        if now.s < self._due_s:
            return
        self._due_s = now.s + REQUEST_EVERY_S
        if self._damaged_s is None or self._store.damaged_total > self._logged_total:
            self._damaged_s = now.s
        if self._store.loss.has_unknown(now.wall_ms):
            self._note_peers_in_sync(self._damaged_s)
        self._log_changes()
        self._store.rows.retry()
        if wanted := self._store.damaged(now.wall_ms) + self._store.rows.wanted():
            self._cluster.request(wanted)

    def _note_peers_in_sync(self, damaged_s: float) -> None:
        for peer in self._cluster.peer_states.values():
            if peer.agreement.reaches(damaged_s):
                self._store.loss.on_in_sync(peer.hello.name, self._store.statistics().seq)

    def _log_changes(self) -> None:
        total, trouble = self._store.damaged_total, self._store.read_error
        if total > self._logged_total:
            _log.error(
                "saved records were damaged; the node dropped them and asks its peers; check the disk",
                path=str(self._store.report.path),
                records=total - self._logged_total,
            )
        if trouble and not self._logged_trouble:
            _log.error(
                "saved records cannot be read; check the disk, then restart the node to repair the journal",
                reason=trouble,
            )
        elif self._logged_trouble and not trouble:
            _log.info("no saved record is unreadable any more")
        self._logged_total, self._logged_trouble = total, trouble
