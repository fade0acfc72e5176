"""One random run for each seed: clients report, pause and retract, with faults or without any."""

from functools import partial
from random import Random

from tests.sim.lasting.cluster import CheckCluster, every
from tests.sim.later import seeds
from tests.sim.later.promises import LATEST_S, REACHED_S
from tests.sim.world import Violation

# Clients act at multiples of `STEP_S`. Alarms and reminders are due 2 s later, and pauses end 4 s later, so
# the order of all events is certain in a run without faults.
STEP_S = 5
SCHEDULES = {"jobs/a": every(12, 20), "jobs/b": every(27), "sensor": every(17, 25, values=True)}
PAUSES_S = (14, 34, 59, 100_004)
ACTIONS = {"wait": 30, "report": 12, "fail": 1, "pause": 1.5, "resume": 1.5, "retract": 0.7, "delete": 1}

# The clients' last step falls on the end of the faults, and a blackout may follow. A simulated disk saves at
# once, so without this pause it would have a value but not its report, which the next tick stores.
COMMIT_S = 0.002

# From a reboot to longer than any plan is kept. The TTL is 600 s.
OUTAGES_S = (5, 200, 450, 700, 2_000, 6_000)


class Run(seeds.Run):
    """The faults of plans, and also blackouts and old disks. People use the first machine."""

    skews_ms = seeds.SKEWS_MS

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"checks {seed}")
        count, skew_ms = rng.choice((1, 2, 3, 3, 3, 4)), rng.choice(self.skews_ms)
        offsets_ms = [rng.randint(-skew_ms, skew_ms) for _ in range(count)]
        delay_s = rng.choice(((0.0005, 0.002), (0.005, 0.1)))
        self.cluster = CheckCluster(offsets_ms, seed=seed, delay_s=delay_s, watch=watch)
        self.world, self.promises = self.cluster.world, self.cluster.promises
        self._start_s = self.world.now_s
        self._end_s = self._start_s + REACHED_S + seeds.FAULTS_S
        self._backups = {host.machine: [self.cluster.backup(host)] for host in self.cluster.first}
        self._skew_s = 2 * skew_ms / 1000

    def run(self):
        """Raises `Violation`. Returns the totals."""
        cluster = self.cluster
        self._after(0, self._clients)
        self._after(REACHED_S, self._strike)
        cluster.run(self._end_s + COMMIT_S - self.world.now_s)
        cluster.heal()
        for host in self.world.living():
            cluster.resume(host)
        for machine in self._down():
            cluster.start(machine)
        if self.rng.random() < 0.3:
            self._blackout()
        cluster.run(LATEST_S + REACHED_S + self._skew_s)
        self.promises.check_end()
        return self.world.totals

    def _clients(self):
        self._after(STEP_S, self._clients)
        for name in SCHEDULES:
            self._act(name, *self.rng.choices(list(ACTIONS), list(ACTIONS.values())))

    def _act(self, name, action):
        """Return what was done, if anything."""
        rng, cluster, schedule = self.rng, self.cluster, SCHEDULES[name]
        if not (hosts := [host for host in self.world.living() if not host.paused]):
            return None
        host, wish = rng.choice(hosts), self.promises.schedules.get(name)
        is_first, is_defined = host.machine is cluster.machines[0], bool(wish and wish.value)
        self.world.note(f"client: {action} {name} at {host}")
        if action == "report" and is_first and not is_defined:
            cluster.define(host, name, schedule)
            return "define"
        if not host.status(name):
            return None
        if action == "report":
            cluster.measure(host, name, schedule) if schedule.values else cluster.ping(host, name)
        elif action == "fail":
            cluster.ping(host, name, "exit 1")
        elif action == "delete" and schedule.values:
            cluster.set(host, name, ends="delete")
        elif action == "delete":  # To the other checks, a value means as little.
            cluster.set(host, name)
        elif action == "pause" and is_first:
            cluster.hold(host, rng.choice((name, "jobs/")), rng.choice(PAUSES_S))
        elif action == "resume" and is_first:
            cluster.release(host, rng.choice((name, "jobs/")))
        elif action == "retract" and is_first:
            cluster.end(host, name)
        else:
            return None
        return action

    def _strike(self):
        rng, cluster = self.rng, self.cluster
        for host in self.world.living():
            self._backups[host.machine].append(cluster.backup(host))
        others = [h for h in self.world.living() if not h.paused and h.machine is not cluster.machines[0]]
        draw = rng.random()
        if draw < 0.1 and not self._down() and not any(host.paused for host in self.world.living()):
            self._blackout()
        elif draw < 0.25 and others:
            self.world.note(f"fault: old disk {(host := rng.choice(others))}")
            self.world.totals["old disk"] += 1
            cluster.stop(host, "power")
            cluster.restore(host.machine, rng.choice(self._backups[host.machine]))
            self._after(rng.choice((2, 20, 90)), partial(cluster.start, host.machine))
        else:
            super()._strike()
            return
        self._after(rng.expovariate(1 / 25), self._strike)

    def _keeps_disk(self, host):
        return host.machine is self.cluster.machines[0] or super()._keeps_disk(host)

    def _blackout(self):
        self.world.note(f"fault: blackout for {(seconds := self.rng.choice(OUTAGES_S))} s")
        self.world.totals["blackout"] += 1
        self.cluster.blackout(seconds)


class CalmRun(Run):
    """Without faults, the notices of each check are exactly those of a model that counts seconds."""

    skews_ms = (0, 300)

    def run(self):
        cluster, models = self.cluster, {name: Model(schedule) for name, schedule in SCHEDULES.items()}
        for second in range(240):
            if second % STEP_S == 0:
                # One client at a time, because a pause of the prefix concerns two checks.
                name = self.rng.choice(list(SCHEDULES))
                (action,) = self.rng.choices(
                    ("report", "fail", "pause", "resume", "retract"), (8, 1, 3, 3, 1)
                )
                if not (action == "fail" and self._is_paused(name)):
                    models[name].take(self._act(name, action), second)
            cluster.run(0.5)
            for name, model in models.items():
                model.pass_second(second, self._is_paused(name))
            cluster.run(0.5)
        cluster.run(0.9)
        for name, model in models.items():
            if cluster.said(name) != model.said or cluster.standing(name) != model.said:
                raise Violation(f"{name} has said {cluster.said(name)} instead of {model.said}")
        return self.world.totals

    def _is_paused(self, name):
        return bool(self.promises.pauses_of(name, self.cluster.first[0].wall_ms()))


class Model:
    def __init__(self, schedule):
        self.said = []
        self._within_s, self._remind_s = schedule.within_ms // 1000, schedule.remind_ms // 1000
        self._due_s = self._rounds = None
        self._last = ""

    def take(self, action, second):
        bad_news = ("alarm", "reminder") if action == "define" else ("alarm", "reminder", "failed")
        if action == "fail":
            self.said.append("failed")
        elif action in ("define", "report") and self._last in bad_news:
            self.said.append("back")
        if action in ("define", "report", "fail"):
            self._due_s, self._rounds = second + self._within_s, None
            self._last = "failed" if action == "fail" else ""
        elif action == "retract":
            self._due_s = None

    def pass_second(self, second, is_paused):
        if self._due_s is None or second < self._due_s or is_paused:
            return
        rounds = (second - self._due_s) // self._remind_s if self._remind_s else 0
        if rounds != self._rounds:
            self._last = "alarm" if self._rounds is None else "reminder"
            self.said.append(self._last)
            self._rounds = rounds
