"""A simulated node with plans and the registry, and so with checks."""

from functools import partial

from cluster.registry.service import FLUSH_S
from tests.sim.driven import RegistryHost
from tests.sim.later.host import PlanHost


class CheckHost(RegistryHost, PlanHost):
    """`registries` has the saved entries of each machine."""

    def __init__(self, registries, *arguments):
        self._registries = registries
        self.checks = None
        super().__init__(*arguments)
        self._flush()

    def _new_engine(self, config):
        engine = super()._new_engine(config)
        engine.registry.restore(self._registries.get(self.machine, ()))
        return engine

    def status(self, name):
        return self.checks.status(name, self.wall_ms())

    def state(self, name):
        return (status := self.status(name)) and status.state

    def save(self):
        self.engine.registry_table.flush()
        self._registries[self.machine] = tuple(self.engine.registry_table)

    def _flush(self):
        self.save()
        self.world.at(self.world.now_s + FLUSH_S, partial(self.do, self._flush))
