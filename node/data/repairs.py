"""Report rows of the journal that are damaged or unreadable, and ask peers for their records."""

import math
from collections.abc import Callable, Sequence

from cluster.protocol.engine_io import Now
from eventbus import EventBus, RecordLost
from eventbus.log import Logger
from storage import JournalStore

_log = Logger("dayfly.journal")

REQUEST_EVERY_S = 2.0


class Repairs:
    """`request` asks a peer for records by digest. They then arrive through admission, like all others."""

    def __init__(
        self, store: JournalStore, bus: EventBus, request: Callable[[Sequence[bytes]], None]
    ) -> None:
        self._store = store
        self._bus = bus
        self._request = request
        self._due_s = -math.inf
        self._logged_total = 0
        self._logged_trouble = ""

    def step(self, now: Now) -> None:
        """Call this after each sweep. The store cannot publish losses itself, as listeners read it too."""
        self._bus.publish(*(RecordLost(stub.seq, stub.key) for stub in self._store.take_lost()))
        if now.s < self._due_s:
            return
        self._due_s = now.s + REQUEST_EVERY_S
        self._log_changes()
        self._store.rows.retry()
        if wanted := self._store.damaged(now.wall_ms) + self._store.rows.wanted():
            self._request(wanted)

    def _log_changes(self) -> None:
        total, trouble = self._store.damaged_total, self._store.rows.trouble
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
