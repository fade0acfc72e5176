"""Machines, clients and faults for stories and seeds. Every step runs under `Promises`."""

from node.admission import PostedRecord, PostResult
from node.apps.alerts.scheduling.results import Scheduled
from tests.sim import checks
from tests.sim.later.host import PlanHost
from tests.sim.later.promises import Promises
from tests.sim.world import Machine, World
from validator.series import value_id

HOUR_S = 3_600


class Cluster:
    """One machine for each clock offset. With the default TTL, a plan's first record lives 120 s."""

    host_type, promises_type = PlanHost, Promises

    def __init__(
        self,
        offsets_ms=(0, 0, 0),
        ttl_s=600,
        seed=1,
        delay_s=(0.001, 0.01),
        watch=None,
        walls=(),
    ):
        self.world = World(seed, delay_s, ttl_ms=ttl_s * 1000, watch=watch)
        self.world.walls = set(walls)
        self.promises = self.promises_type(self.world)
        self.machines = [self._new_machine(n, offset) for n, offset in enumerate(offsets_ms)]
        self._disks = {}
        self._values = 0
        self.first = [self.start(machine) for machine in self.machines]
        assert self.world.run_until(lambda: not checks.unlinked(self.world), 60, every_s=0.5)

    def _new_machine(self, n, offset_ms):
        return Machine(f"10.0.0.{n + 1}:7946", offset_ms)

    def run(self, seconds):
        self.world.run(seconds)

    def run_until_shown(self, plan, seconds):
        """Return for how long all nodes took after the plan's time, by the slowest clock."""
        living = [host for host in self.world.living() if not host.paused]
        assert self.world.run_until(lambda: all(h.holds(plan) for h in living), seconds, 0.05), (
            f"lost: {plan}"
        )
        return (min(host.wall_ms() for host in living) - plan.due_at) / 1000

    # --- clients ------------------------------------------------------------------------------------------

    def expect(self, host, name, within_s, back=""):
        done = host.plans.schedule(name, PostedRecord("missing"), host.wall_ms() + int(within_s * 1000), back)
        assert isinstance(done, Scheduled), done
        for value in done.records[:-1]:
            self.promises.posted(host, name, value.time_stamp)
        self.promises.posted(host, name, done.plan.planned, done.plan)
        return done.plan

    def set(self, host, name, **attributes):
        self._values += 1
        id, series = value_id(name, f"value{self._values}")
        (done,) = host.admission.submit_many(
            [PostedRecord("1", id, None, {"series": series, **attributes})], host.wall_ms()
        )
        assert done.result is PostResult.STORED, done
        self.promises.posted(host, name, done.record.time_stamp)
        return done.record

    def cancel(self, host, name):
        done = host.plans.cancel(name)
        assert done.result is PostResult.STORED, done
        self.promises.posted(host, name, host.scheduler.index.get(name).planned)

    def retract(self, host, plan):
        self.promises.retracted.add(plan.id)
        assert host.admission.retract(plan.id, None, host.wall_ms()).result is PostResult.STORED

    # --- faults -------------------------------------------------------------------------------------------

    def start(self, machine):
        self._fault()
        self.world.dark.discard(machine.address)
        journal, saved = self._disks.pop(machine, ((), ()))
        return self.host_type(self.world, machine, self.promises, journal, saved)

    def stop(self, host, how="kill", disk=True):
        """`how` is "kill", "power" or "leave"."""
        self._fault()
        if disk:
            others = tuple(machine.address for machine in self.machines if machine is not host.machine)
            self._disks[host.machine] = host.journal(), others
        host.leave() if how == "leave" else host.crash(power=how == "kill")

    def pause(self, host, suspend=False):
        self._fault()
        host.suspend() if suspend else host.pause()

    def resume(self, host, timer_first=True):
        self._fault()
        host.resume(timer_first=timer_first)

    def cut(self, host, *others):
        """Without `others`, from all machines."""
        self._fault()
        for other in others or self.machines:
            self.world.cut |= {(host.address, other.address), (other.address, host.address)}

    def heal(self):
        self._fault()
        self.promises.healed_s |= {frozenset(way): self.world.now_s for way in self.world.cut}
        self.world.cut.clear()

    def _fault(self):
        self.promises.fault_s = self.world.now_s
