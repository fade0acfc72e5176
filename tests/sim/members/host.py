"""A simulated node with the real registry and monitor. It stands in for node/apps/alerts/members/driver.py
and for the data directory."""

from dataclasses import dataclass, replace

from msgspec import structs

from cluster.protocol import engine_io as io
from cluster.registry.machines import Enrolment
from cluster.service import LEAVING
from eventbus import RecordStored
from node.apps.alerts.members.monitor import Monitor
from tests.sim.driven import RegistryHost
from validator.series import name_of, rank_of

TIMER_LATE_S_MAX = 0.01


@dataclass(frozen=True)
class Disk:
    id: str
    entries: tuple = ()
    records: tuple = ()


@dataclass(eq=False)
class Box:
    """A machine with its settings and its data directory. `released`: its next node has no registry."""

    machine: object
    name: str
    down_after_s: int
    disk: Disk
    released: bool = False
    forget_on_stop: bool = False
    host: object = None  # the latest, which may have ended

    def __str__(self):
        return self.name


class MemberHost(RegistryHost):
    """Attributes:
    goodbyes: the hosts that have said goodbye to this one.
    ticks, saves: how often the monitor has run, and the registry was written.
    """

    def __init__(self, world, box, promises, saved):
        self.box, self.promises, self.released = box, promises, box.released
        self.goodbyes, self.ticks, self.saves = set(), 0, 0
        self.has_left = False
        box.host = self
        super().__init__(world, box.machine, saved)
        self.table, self.machines = self.engine.registry_table, self.engine.machines
        self.monitor = Monitor(self.table, self.machines, self.admission, self.ttl_ms)
        living = [record for record in box.disk.records if record.ends_at(self.ttl_ms) > self.wall_ms()]
        self.store.add_many(living, self.wall_ms())
        self.bus.listen(self._on_events)

    def _new_engine(self, config):
        if self.released:
            return super()._new_engine(config)
        box = self.box
        enrolment = Enrolment(box.disk.id, box.name, box.down_after_s * 1000, box.forget_on_stop)
        engine = super()._new_engine(replace(config, enrolment=enrolment))
        engine.registry.restore(self.box.disk.entries)
        return engine

    def hello(self, seen=""):
        return structs.replace(super().hello(seen), name=self.box.name)

    def notices(self, name=""):
        """Return the records that a client sees under `nodes/`, or under this name, the newest last."""
        records = [each for each in self.listing() if not name or name_of(each) == f"nodes/{name}"]
        return sorted(records, key=rank_of)

    def members(self):
        """Return the names of the other members."""
        return sorted(machine.value.name for machine in self.machines.others())

    def leave(self):
        self.has_left = True
        super().leave()

    def crash(self, *, power):
        self.box.disk = replace(self.box.disk, records=tuple(self.journal()))
        super().crash(power=power)

    def link_up(self, endpoint):
        super().link_up(endpoint)
        self.promises.look()

    def link_down(self, endpoint, reason):
        self.promises.look()
        if reason == LEAVING:
            self.goodbyes.add(endpoint.peer_end.host)
        super().link_down(endpoint, reason)

    def _changed(self, entries):
        self._keep_in(0.0)

    def save(self):
        if not self.released:
            self.saves += 1
            self.box.disk = replace(self.box.disk, id=self.machines.own_id, entries=tuple(self.table))

    def _drive(self, now):
        self.ticks += 1
        inputs = self.monitor.tick(self.engine.contacts(now), now, ready=self.engine.ready)
        self._keep_in(self.monitor.wait_s + self.world.rng.uniform(0, TIMER_LATE_S_MAX))
        for event in inputs:
            self.world.note(f"{self} feeds {event}")
            self.feed(event)

    def _on_events(self, events):
        for event in events:
            if type(event) is RecordStored and not event.source:
                record = event.record
                self.world.note(f"{self} stores {record.id} at {record.time_stamp}: {record.raw}")
                self.promises.stored(self, record)
                self.world.posted.setdefault(record.digest, (record, self.world.now_s))
                self._announce(io.RecordsPosted([record.digest]))
