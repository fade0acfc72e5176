"""One random run for each seed: clients post while nodes, links and the receiver fail, or while none does."""

from functools import partial
from itertools import combinations
from random import Random

from tests.sim.notify.cluster import NTFY, WEBHOOK, NotifyCluster
from tests.sim.world import Violation
from validator.series import has_series, name_of, rank_of

FAULTS_S = 30.0
FAULTS = ("power", "kill", "restart", "suspend", "freeze", "split", "away", "unreachable", "answers")
# The longest wake, the longest pause between tries, and the gaps of a small flood.
LATEST_S = 300.0


class Run:
    """Every record that a node holds at the end must have arrived, unless a phone got a newer value."""

    skews_ms = (0, 300, 5_000, 20_000)

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"notify {seed}")
        count, skew_ms = rng.choice((2, 3, 3, 4)), rng.choice(self.skews_ms)
        offsets_ms = [rng.randint(-skew_ms, skew_ms) for _ in range(count)]
        self._url = rng.choice((NTFY, WEBHOOK))
        self.cluster = NotifyCluster(
            offsets_ms,
            self._url,
            seed=seed,
            delay_s=rng.choice(((0.0005, 0.002), (0.005, 0.1))),
            watch=watch,
        )
        self.world, self.receiver = self.cluster.world, self.cluster.receiver
        self._end_s = self.world.now_s + FAULTS_S
        self._origins = {}

    def run(self):
        """Raises `Violation`. Returns the totals."""
        self._after(0, self._client)
        self._after(self.rng.uniform(0, 5), self._strike)
        self.cluster.run(FAULTS_S + 2)
        if not self.world.run_until(self._is_done, LATEST_S, every_s=1.0):
            raise Violation(f"lost: {[record.raw for record in self._missing()]}")
        self.world.totals.update(posts=len(self.cluster.posts), repeats=self.receiver.repeats())
        return self.world.totals

    def _is_done(self):
        return not self._missing() and not any(host.view().waiting for host in self.world.living())

    def _missing(self):
        got = self.receiver.records()
        held = [r for r in self.cluster.posts if any(h.store.has(r.digest) for h in self.world.living())]
        newer = [] if self._url == WEBHOOK else got
        return [r for r in held if r not in got and not any(_outdates(other, r) for other in newer)]

    def _after(self, seconds, action):
        if self.world.now_s + seconds < self._end_s:
            self.world.at(self.world.now_s + seconds, action)

    def _running(self):
        return [host for host in self.world.living() if not (host.paused or host.forwarder.is_stopping)]

    def _client(self):
        self._after(self.rng.expovariate(1 / 2), self._client)
        if hosts := self._running():
            host, attributes = self.rng.choice(hosts), self.rng.choice(({}, {}, {"series": "door"}))
            self._origins[self.cluster.post(host, **attributes).digest] = host

    def _strike(self):
        rng, cluster, receiver = self.rng, self.cluster, self.receiver
        self._after(rng.expovariate(1 / 8), self._strike)
        if not (hosts := self._running()):
            return
        senders = [
            host for host in hosts if "phone" in host.forwarder.senders and host.view().sender == host.address
        ]
        host, fault = rng.choice(hosts + 3 * senders), rng.choice(FAULTS)
        seconds = min(rng.choice((1.5, 5.0, 10.0, 25.0)), self._end_s + 1.5 - self.world.now_s)
        self.world.note(f"fault: {fault} {host} for {seconds} s")
        self.world.totals[fault] += 1
        if fault in ("suspend", "freeze"):
            cluster.pause(host, suspend=fault == "suspend")
            end = partial(cluster.resume, host, rng.random() < 0.5)
        elif fault == "split":
            cluster.cut(host, *rng.sample(cluster.machines, rng.choice((0, 1))))
            end = cluster.heal
        elif fault == "unreachable":
            receiver.unreachable.add(host.machine)
            end = partial(receiver.unreachable.discard, host.machine)
        elif fault in ("away", "answers"):
            setattr(receiver, flag := "is_unreachable" if fault == "away" else "loses_answers", True)
            end = partial(setattr, receiver, flag, False)
        else:
            cluster.finish(host) if fault == "restart" else cluster.stop(host, fault)
            end = partial(cluster.start, host.machine)
        self.world.at(self.world.now_s + seconds, end)


class CalmRun(Run):
    """Without faults each record arrives once, and those of one node in the order of their posting."""

    def run(self):
        totals = super().run()
        if totals["repeats"]:
            raise Violation(f"twice: {self.receiver.texts()}")
        alone = [each.records[0] for each in self.receiver.got["phone"] if each.message.record]
        for host in self.cluster.first:
            host.require_no_trouble()
            own = [record for record in alone if self._origins[record.digest] is host]
            for first, second in combinations(own, 2):
                # A value is stamped after the last one of its series, which a faster clock may have stamped.
                is_stamped_ahead = has_series(second) and second.time_stamp > first.time_stamp
                if (
                    self.cluster.posts.index(first) > self.cluster.posts.index(second)
                    and not is_stamped_ahead
                ):
                    raise Violation(f"out of order: {[record.raw for record in own]}")
        return totals

    def _strike(self):
        pass


def _outdates(newer, record):
    return has_series(record) and name_of(newer) == name_of(record) and rank_of(newer) > rank_of(record)
