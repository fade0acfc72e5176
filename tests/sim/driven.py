"""A simulated node that drives rules with a timer of their own, and that can say goodbye and sleep."""

from functools import partial
from math import inf

from msgspec import structs

from cluster.protocol import engine_io as io
from cluster.protocol.messages import LINKS_FEATURE, REGISTRY_FEATURE
from cluster.service import LEAVING
from tests.sim.host import Host

SAVE_S_MAX = 0.1


class DrivenHost(Host):
    """A subclass supplies `_drive(now)`. `running_s` is the start, or the end of the last pause."""

    def __init__(self, world, machine, saved=()):
        self.running_s = world.now_s
        self._timer = None
        self._suspend_s = None
        super().__init__(world, machine, saved=saved)

    def journal(self):
        """At time 0 nothing has expired, so this has the rows that the sweep has not reached."""
        return [record for _, record in self.store.arrivals(0, 0, 10**9)]

    def leave(self):
        self.feed(io.Stopping())
        for link in self.links.values():
            link.close("leaving", LEAVING)
        self.crash(power=True)

    def suspend(self):
        """Like a closed laptop: no packets, and the monotonic clock stands still."""
        self.pause()
        self.world.dark.add(self.address)
        self._suspend_s = self.world.now_s

    def resume(self, *, timer_first):
        if not (self.alive and self.paused):
            return
        self.running_s = self.world.now_s
        if self._suspend_s is not None:
            slept_s, self._suspend_s = self.world.now_s - self._suspend_s, None
            self.suspended_s += slept_s
            self.world.dark.discard(self.address)
            self._wake_s = None
            self._plan()
            if self._timer is not None:
                self._keep_in(self._timer[0] + slept_s - self.world.now_s)
        elif timer_first and self._timer is not None and self._timer[0] <= self.world.now_s:
            self._keep(self._timer)
        super().resume(timer_first=timer_first)

    def _keep_in(self, wait_s):
        self._timer = timer = None if wait_s == inf else [self.world.now_s + wait_s]
        if timer is not None:
            # No real timer is finer than the wall clock's millisecond.
            self.world.at(timer[0] + 0.001, partial(self.do, partial(self._keep, timer)))

    def _keep(self, timer):
        if timer is self._timer:
            self._drive(self.now())

    def _announce(self, posted):
        self.world.at(self.world.now_s, partial(self.deliver, posted))


class RegistryHost(DrivenHost):
    """It has the registry, unless it is `released`. A subclass supplies `save()` and `_changed(entries)`."""

    def hello(self, seen=""):
        features = [LINKS_FEATURE] + [REGISTRY_FEATURE] * (not self.released)
        return structs.replace(
            super().hello(seen), features=features, registry=self.engine.registry_table.hashes
        )

    def leave(self):
        self.save()
        super().leave()

    def _carry_out(self, effect):
        if isinstance(effect, io.TableChanged):
            self._changed(effect.entries)
        elif isinstance(effect, io.SaveTable):
            self.world.at(
                self.world.now_s + self.world.rng.uniform(0, SAVE_S_MAX), partial(self.do, self.save)
            )
        else:
            super()._carry_out(effect)
