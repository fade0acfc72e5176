"""A simulated node with the real index of values, scheduler and planner. It stands in for the journal."""

from functools import partial

from cluster.protocol import engine_io as io
from eventbus import RecordExpired, RecordRetracted, RecordStored
from node.admission import is_hidden
from node.apps.alerts.plans.plan import read_plan
from tests.sim import host
from tests.sim.driven import DrivenHost
from validator.series import name_of, rank_of


class PlanHost(DrivenHost):
    """A node that fires plans.

    Attributes:
        seen: by name, when each rank first arrived. Unlike the index, it does not depend on the rule.
        shown: by id, when each message reached the feeds.
    """

    def __init__(self, world, machine, promises, journal=(), saved=()):
        super().__init__(world, machine, saved=saved)
        self.promises = promises
        self.seen, self.shown, self.tombstones = {}, {}, {}
        living = [record for record in journal if record.ends_at(self.ttl_ms) > self.wall_ms()]
        with self.store.restoring():
            self.store.add_many(living, self.wall_ms())
        for record in journal:
            self._see(record)
        self.start_alerts([record for record in journal if record not in living and read_plan(record)])
        self.bus.listen(self._on_events)

    def holds(self, plan):
        """Whether the message is there, and not withdrawn."""
        record = self.store.get(plan.id, self.wall_ms())
        return record is not None and not record.is_tombstone

    def _sweep(self):
        expired = self.store.expire(self.wall_ms(), 10**6)
        self.bus.publish(*(RecordExpired(record) for record in expired if not is_hidden(record)))
        self.world.at(self.world.now_s + host.SWEEP_S, partial(self.do, self._sweep))

    def _on_events(self, events):
        for event in events:
            if type(event) is RecordRetracted and event.loser and not event.source:
                self._announce(io.RecordsPosted((), (), (event.loser,)))
            elif type(event) is RecordStored:
                record = event.record
                self.promises.stored(self, record, own=not event.source)
                self._see(record)
                if not event.source:
                    self.world.note(f"{self} stores {record.id}: {record.raw}")
                    self.world.posted.setdefault(record.digest, (record, self.world.now_s))
                    self._announce(io.RecordsPosted([record.digest]))

    def _see(self, record):
        now_s = self.world.now_s
        if record.is_tombstone:
            self.tombstones.setdefault(record.id, now_s)
        elif plan := read_plan(record):
            self.seen.setdefault(plan.name, {}).setdefault(plan.planned, now_s)
        elif not is_hidden(record):
            self.seen.setdefault(name_of(record), {}).setdefault(rank_of(record)[0], now_s)
            self.shown.setdefault(record.id, now_s)
