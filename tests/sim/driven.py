"""A simulated node that runs the real `Alerts`, and that can say goodbye and sleep."""

from functools import partial
from math import inf

from msgspec import structs

from cluster.protocol import engine_io as io
from cluster.protocol.messages import LINKS_FEATURE, REGISTRY_FEATURE, SETTLED_FEATURE
from cluster.service import LEAVING
from tests.node.apps.alerts.scheduling import add_scheduling
from tests.sim.host import Host
from tests.sim.tasks import SimulatedTimer, start_task

SAVE_S_MAX = 0.1


class FaultTimer(SimulatedTimer):
    """The timer of the task that a simulation examines. Each new time replaces the earlier one.

    It stands still while its machine sleeps, and after a pause it can fire before the queued inputs.
    """

    _setting = None  # a new list for each time that is set, by which an outdated event is recognised

    def postpone(self, seconds):
        if self._setting is not None:
            self._set(self._setting[0] + seconds - self._world.now_s)

    def fire_if_overdue(self):
        if self._setting is not None and self._setting[0] <= self._world.now_s:
            self._fire(self._setting)

    def _set(self, seconds):
        self._setting = setting = None if seconds == inf else [self._world.now_s + seconds]
        if setting is not None:
            self._world.at(setting[0] + self._late_s, partial(self._host.do, partial(self._fire, setting)))

    def _fire(self, setting):
        if setting is self._setting:
            self._setting = None
            self._resume()


class DrivenHost(Host):
    """It is the `Runtime` and the `Cluster` of its alerts. A subclass adds the I/O that its stories need.

    Attributes:
        running_s: the start, or the end of the last pause.
        timers: by task.
    """

    examined_task = "scheduler"
    examined_timer_type = FaultTimer
    watches_machines = False
    is_leaving = False  # A simulated node leaves within one event.
    start_soon = staticmethod(start_task)

    def __init__(self, world, machine, saved=()):
        self.running_s = world.now_s
        self.cluster = self
        self.alerts = None
        self._suspend_s = None
        self._registry_listeners = []
        super().__init__(world, machine, saved=saved)
        self.contacts, self.reached = self.engine.contacts, self.engine.reached
        self._timer = self.examined_timer_type(self)
        self.timers = {self.examined_task: self._timer}

    def start_alerts(self, expired=(), **environment):
        add_scheduling(self, self.wall_ms, expired, **environment)
        start_task(self.alerts.run, self)

    @property
    def ready(self):
        return self.engine.ready

    def has_key(self):
        return True

    def new_timer(self, task):
        return self.timers.setdefault(task, SimulatedTimer(self))

    def listen_to_registry(self, listener, part):
        self._registry_listeners.append(listener)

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
            self._timer.postpone(slept_s)
        elif timer_first:
            self._timer.fire_if_overdue()
        super().resume(timer_first=timer_first)

    def _announce(self, posted):
        self.world.at(self.world.now_s, partial(self.deliver, posted))


class RegistryHost(DrivenHost):
    """It has the registry. A subclass supplies `save()`."""

    def start_alerts(self, expired=()):
        super().start_alerts(
            expired,
            node_id=self.node_id.hex(),
            name=self.address,
            table=self.engine.registry_table,
            write=self.write,
            listen_to_registry=self.listen_to_registry,
            machines=self.engine.machines,
            unsent=self.engine.unsent,
            reached=self.engine.reached,
            now=self.now,
        )

    def write(self, entries):
        self.feed(io.ChangeTable(REGISTRY_FEATURE, entries))

    async def save_registry(self, timeout_s):
        self.save()

    async def save_debts(self, timeout_s):
        pass  # The simulated disk does not keep them.

    async def save_member_id(self, id):
        return True  # The simulated disk gets the id together with the registry.

    def hello(self, seen=""):
        features = [LINKS_FEATURE, REGISTRY_FEATURE, SETTLED_FEATURE]
        return structs.replace(
            super().hello(seen), features=features, registry=self.engine.registry_table.hashes
        )

    def leave(self):
        self.save()
        super().leave()

    def _carry_out(self, effect):
        if isinstance(effect, io.TableChanged):
            for listener in self._registry_listeners:
                listener(effect.entries)
        elif isinstance(effect, io.SaveTable):
            self.world.at(
                self.world.now_s + self.world.rng.uniform(0, SAVE_S_MAX), partial(self.do, self.save)
            )
        else:
            super()._carry_out(effect)
