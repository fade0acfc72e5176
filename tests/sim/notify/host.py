"""A simulated node whose real forwarder sends to a simulated receiver."""

from dataclasses import replace
from functools import partial

from cluster.registry.machines import Enrolment
from tests.sim.lasting.host import CheckHost
from tests.sim.tasks import suspend
from tests.sim.world import Violation


class NotifyHost(CheckHost):
    """`laptops` are the machines that are not watched."""

    def __init__(self, receiver, laptops, *arguments):
        self._receiver, self._laptops = receiver, laptops
        self.troubles = set()  # all that it has ever had
        super().__init__(*arguments)
        self.health, self.forwarder = self.alerts.health, self.alerts.forwarder

    def sender(self, name="phone"):
        return self.forwarder.senders[name]

    def view(self, name="phone"):
        return self.sender(name).status()

    def require_no_trouble(self):
        if self.troubles:
            raise Violation(f"a needless trouble: {self.troubles}")

    def _new_engine(self, config):
        down_after_ms = 0 if self.machine in self._laptops else 10_000
        enrolment = Enrolment(self.address.encode().hex()[:18], self.address, down_after_ms)
        return super()._new_engine(replace(config, enrolment=enrolment))

    def _sweep(self):
        if self.alerts is not None:
            self.health.update(self.wall_ms())
            self.troubles |= {trouble.text for trouble in self.health.own}
        super()._sweep()

    def send(self, rule, job):
        return suspend(partial(self._receiver.request, self, rule.name, job))
