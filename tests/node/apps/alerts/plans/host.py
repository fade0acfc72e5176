"""A single node for tests of plans."""

from math import inf

from cluster.engine.contacts import Contacts
from cluster.protocol.engine_io import Now
from node.admission import PostedRecord, is_hidden
from node.apps.alerts.scheduling.results import Scheduled
from tests.node.admissions import MINUTE_MS, T0, Replica
from tests.node.apps.alerts.scheduling import add_scheduling

NAME = "backups/nightly"
HOUR_MS = 60 * MINUTE_MS
ALONE = Contacts(-1e6, -inf, (), unheard=False, relayed=False)


class Host(Replica):
    def __post_init__(self):
        super().__post_init__()
        self.start()

    def start(self, expired=()):
        add_scheduling(self, lambda: self.wall_ms, expired)

    @property
    def now(self):
        return Now((self.wall_ms - T0) / 1000, self.wall_ms)

    def expect(self, in_ms=MINUTE_MS, name=NAME):
        scheduled = self.plans.schedule(name, PostedRecord("alarm"), self.wall_ms + in_ms, "back")
        assert isinstance(scheduled, Scheduled), scheduled
        return scheduled

    def tick(self, after_ms=0, contacts=ALONE):
        self.wall_ms += after_ms
        self.store.expire(self.wall_ms, 10**6)
        return self.scheduler.tick(contacts, self.now)

    def shown(self):
        return [record.raw for record in self.records() if not is_hidden(record)]
