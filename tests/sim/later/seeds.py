"""One random run for each seed: clients report, set, cancel and retract while nodes and links fail."""

from functools import partial
from random import Random

from tests.sim.later.cluster import Cluster
from tests.sim.later.promises import LATEST_S, REACHED_S

FAULTS_S = 200.0
SKEWS_MS = (0, 300, 5_000, 20_000)
WITHIN_S = {"checks/a": 12, "later/a": 12, "checks/b": 30, "c": 70}


class Run:
    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"plans {seed}")
        count, skew_ms = rng.choice((2, 3, 3, 4)), rng.choice(SKEWS_MS)
        self.cluster = Cluster(
            [rng.randint(-skew_ms, skew_ms) for _ in range(count)],
            seed=seed,
            delay_s=rng.choice(((0.0005, 0.002), (0.005, 0.1))),
            watch=watch,
        )
        self.world, self.promises = self.cluster.world, self.cluster.promises
        self._end_s = self.world.now_s + REACHED_S + FAULTS_S

    def run(self):
        """Raises `Violation`. Returns the totals."""
        cluster, world = self.cluster, self.world
        for name in WITHIN_S:
            self._after(self.rng.uniform(0, REACHED_S), partial(self._client, name))
        self._after(REACHED_S, self._strike)
        self._run(self._end_s - world.now_s)
        cluster.heal()
        for host in world.living():
            cluster.resume(host)
        for machine in self._down():
            cluster.start(machine)
        self._run(LATEST_S + REACHED_S + 2 * max(SKEWS_MS) / 1000)
        self.promises.check_end()
        world.totals["plans"] = len(self.promises.plans)
        return world.totals

    def _run(self, seconds):
        self.world.run_until(self.promises.check_punctual, seconds, every_s=1.0)

    def _after(self, seconds, action):
        if self.world.now_s + seconds < self._end_s:
            self.world.at(self.world.now_s + seconds, action)

    def _client(self, name):
        rng, cluster, within_s = self.rng, self.cluster, WITHIN_S[name]
        if hosts := [host for host in self.world.living() if not host.paused]:
            host, draw = rng.choice(hosts), rng.random()
            is_check = name.startswith("checks/")
            if draw < 0.85:
                cluster.expect(host, name, within_s, "back" if is_check else "")
            elif is_check:  # Only a cancel ends a report. `tests.sim.lasting` posts values under checks.
                cluster.cancel(host, name)
            elif draw < 0.9:
                cluster.set(host, name)
            elif draw < 0.95:
                cluster.cancel(host, name)
            elif plan := host.plans.get(name):
                cluster.retract(host, plan)
        early_s, late_s = within_s * rng.uniform(0.2, 0.8), within_s * rng.uniform(1.0, 2.0)
        last_moment_s = within_s - rng.choice((0.002, 0.05, 1.0))
        self._after(rng.choice((early_s, early_s, last_moment_s, late_s)), partial(self._client, name))

    def _strike(self):
        rng, cluster = self.rng, self.cluster
        self._after(rng.expovariate(1 / 25), self._strike)
        running = [host for host in self.world.living() if not host.paused]
        fault = rng.choice(("cut", "isolate", "freeze", "suspend", "kill", "power", "leave"))
        if not running:
            return
        host, seconds = rng.choice(running), rng.choice((0.5, 2.0, 5.0, 20.0, 45.0, 90.0))
        self.world.note(f"fault: {fault} {host} for {seconds} s")
        self.world.totals[fault] += 1
        if fault in ("cut", "isolate"):
            cluster.cut(host, *([rng.choice(cluster.machines)] if fault == "cut" else []))
            self._after(seconds, cluster.heal)
        elif fault in ("freeze", "suspend"):
            cluster.pause(host, suspend=fault == "suspend")
            self._after(seconds, partial(cluster.resume, host, rng.random() < 0.5))
        else:
            cluster.stop(host, fault, disk=self._keeps_disk(host))
            self._after(seconds, partial(cluster.start, host.machine))

    def _keeps_disk(self, host):
        return self.rng.random() < 0.7

    def _down(self):
        return [machine for machine in self.cluster.machines if not self.world.host_at(machine.address)]
