"""A simulated node with the real registry and monitor. It stands in for the data directory."""

from dataclasses import dataclass, replace

from msgspec import structs

from cluster.protocol import engine_io as io
from cluster.registry.machines import Enrolment
from cluster.service import LEAVING
from eventbus import RecordStored
from tests.sim.driven import FaultTimer, RegistryHost
from tests.sim.tasks import suspend
from validator.series import name_of, rank_of

TIMER_LATE_S_MAX = 0.01


@dataclass(frozen=True)
class Disk:
    id: str
    entries: tuple = ()
    records: tuple = ()


@dataclass(eq=False)
class Box:
    """A machine with its settings and its data directory. `diskless`: its next node starts without that."""

    machine: object
    name: str
    down_after_s: int
    disk: Disk
    diskless: bool = False
    forget_on_stop: bool = False
    host: object = None  # the latest, which may have ended

    def __str__(self):
        return self.name


class LateTimer(FaultTimer):
    """Lengthens each sleep by a random time, and counts the ticks of its host's monitor."""

    _extra_s = 0.0

    def sleep(self, seconds):
        if self._setting is None:  # Otherwise the task was woken while it was busy.
            self._set(seconds + self._extra_s)
        return suspend(self._park)

    def _fire(self, setting):
        if setting is self._setting:
            self._host.ticks += 1
            self._extra_s = self._world.rng.uniform(0, TIMER_LATE_S_MAX)
        super()._fire(setting)


class TracedCluster:
    """The host as the monitor's `Cluster`. What the monitor feeds to the engine also goes into the trace."""

    def __init__(self, host):
        self._host = host

    def __getattr__(self, name):
        return getattr(self._host, name)

    def feed(self, event):
        self._host.world.note(f"{self._host} feeds {event}")
        self._host.feed(event)


class MemberHost(RegistryHost):
    """Attributes:
    goodbyes: the hosts that have said goodbye to this one.
    ticks, saves: how often the monitor has run, and the registry was written.
    """

    examined_task = "monitor"
    examined_timer_type = LateTimer

    def __init__(self, world, box, promises, saved):
        self.box, self.promises, self.diskless = box, promises, box.diskless
        self.goodbyes, self.ticks, self.saves = set(), 0, 0
        self.has_left = False
        box.host = self
        super().__init__(world, box.machine, saved)
        self.table, self.machines = self.engine.registry_table, self.engine.machines
        living = [record for record in box.disk.records if record.ends_at(self.ttl_ms) > self.wall_ms()]
        self.store.add_many(living, self.wall_ms())
        self.watches_machines = not self.diskless
        self.cluster = TracedCluster(self)
        self.start_alerts()
        self.monitor = self.alerts.monitor
        self.bus.listen(self._on_events)

    def _new_engine(self, config):
        if self.diskless:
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

    def save(self):
        if not self.diskless:
            self.saves += 1
            self.box.disk = replace(self.box.disk, id=self.machines.own_id, entries=tuple(self.table))

    def _on_events(self, events):
        for event in events:
            if type(event) is RecordStored and not event.source:
                record = event.record
                self.world.note(f"{self} stores {record.id} at {record.time_stamp}: {record.raw}")
                self.promises.stored(self, record)
                self.world.posted.setdefault(record.digest, (record, self.world.now_s))
                self._announce(io.RecordsPosted([record.digest]))
