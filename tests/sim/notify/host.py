"""A simulated node with the real forwarder. It stands in for node/apps/alerts/notify/driver.py."""

from dataclasses import replace
from functools import partial
from math import inf

from cluster.registry.machines import Enrolment
from eventbus import RecordStored
from node.apps.alerts.notify.context import ClusterState
from tests.sim.lasting.host import CheckHost


class NotifyHost(CheckHost):
    """`laptops` are the machines that are not watched."""

    def __init__(self, receiver, laptops, *arguments):
        self.forwarder = self._tick_s = None
        self._receiver, self._laptops = receiver, laptops
        super().__init__(*arguments)
        self.health, self.forwarder = self.alerts.health, self.alerts.forwarder
        self.bus.listen(self._on_news)
        self._follow()

    def sender(self, name="phone"):
        return self.forwarder.senders[name]

    def view(self, name="phone"):
        return self.sender(name).status()

    def _new_engine(self, config):
        down_after_ms = 0 if self.machine in self._laptops else 10_000
        enrolment = Enrolment(self.address.encode().hex()[:18], self.address, down_after_ms)
        return super()._new_engine(replace(config, enrolment=enrolment))

    def _sweep(self):
        if self.forwarder is not None:
            self.health.update(self.wall_ms())
        super()._sweep()

    def _changed(self, entries):
        super()._changed(entries)
        if self.forwarder is not None:
            self._follow()

    def _follow(self):
        self.forwarder.follow(has_key=True)
        self._forward_in(0.0)

    def _on_news(self, events):
        if any(type(e) is not RecordStored or self.forwarder.is_news(e.record) for e in events):
            self._forward_in(0.0)

    def _forward_in(self, wait_s):
        at_s = self.world.now_s + wait_s + 0.001
        if wait_s != inf and (self._tick_s is None or at_s < self._tick_s):
            self._tick_s = at_s
            self.world.at(at_s, partial(self.do, partial(self._forward, at_s)))

    def _forward(self, at_s):
        if at_s != self._tick_s:
            return
        self._tick_s, now, engine = None, self.now(), self.engine
        state = ClusterState(engine.contacts(now), engine.reached(), engine.ready, engine.machines.is_roaming)
        jobs, probe = self.forwarder.tick(state, now)
        for sender, job in jobs:
            if job.needs_save:
                self.save()
            self._receiver.request(self, sender.rule.name, job, partial(self._done, sender, job))
        if probe:
            self.feed(probe)
        self._forward_in(self.forwarder.wait_s(now))

    def _done(self, sender, job, failure):
        sender.done(job, failure, self.now())
        self._forward_in(0.0)
