"""One random run for each seed: a job reports just in time, while a machine trails the others."""

from functools import partial
from random import Random

from node.apps.alerts.notify.settling import COMPARING_S_MAX
from node.apps.alerts.plans.firing import WAITING_S_MAX
from tests.sim.trailing.cluster import TEXT_BYTES, WITHIN_S, Trailing
from tests.sim.world import Violation

# A backlog takes at most so long to cross its link, or to be read.
BACKLOG_S_MAX = 90


class Run:
    """The check `dead` must ring. The check `alive` reports once.

    No machine may raise an alarm about `alive` if it, or one that it can link with, had the report in time.
    A node cannot know what is still on its way to its relay, so such alarms are only counted.
    """

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"trailing {seed}")
        self.fault = rng.choice((self.bursts, self.bursts, self.restart, self.outage))
        thin = (rng.choice((64, 128, 256)), rng.choice((0.02, 0.15, 0.7)), rng.choice((0.5, 1, 3)))
        self.thin = rng.choice((None, thin, thin))
        self.is_slow = not self.thin or rng.random() < 0.3
        self.bytes_per_s = thin[0] * 1000 / 8
        is_star = rng.random() < 0.5
        self.has_till = rng.random() < 0.3
        self.kind = rng.choice(("ping", "value", "plan", "plan"))
        skew_ms = rng.choice((0, 0, 300, 5_000))
        offsets_ms = [rng.randint(-skew_ms, skew_ms) for _ in range(4)]
        self.lead_s = (max(offsets_ms) - offsets_ms[0]) / 1000  # of the fastest clock over the hub's
        self.house = Trailing(
            self.thin, is_star=is_star, has_till=self.has_till, offsets_ms=offsets_ms, seed=seed, watch=watch
        )
        self.world = self.house.world
        self.world.note(f"{self.fault.__name__}: {self.thin=} {self.is_slow=} {is_star=} {self.kind}")

    def run(self):
        """Raises `Violation`. Returns how many seconds late the phone has heard of `dead`."""
        house = self.house
        dead_s = house.begin_check("dead")
        house.run(self.rng.choice((0, 3, 20)))
        self.due_s = house.begin_check("alive", self.kind) - self.lead_s
        house.run_to(self.due_s - BACKLOG_S_MAX)
        if self.is_slow:
            house["pi"].read_bytes_per_s = self.bytes_per_s
        self.fault()
        house.run_to(self.due_s)
        holders = [
            house[name] for name in house.names[: len(house.machines)] if house.has_report(name, "alive")
        ]
        assert holders
        house.run_to(self.due_s + WITHIN_S - BACKLOG_S_MAX)
        self.world.run_until(self._holds_all, BACKLOG_S_MAX / 3, every_s=1)
        for host in house.alarms("alive"):
            if any(frozenset((host.address, holder.address)) not in self.world.walls for holder in holders):
                raise Violation(f"a false alarm on {house.shown(host.address)}")
            self.world.totals["alarms behind a relay"] += 1
        return house.rung_s("dead", WAITING_S_MAX + COMPARING_S_MAX) - dead_s

    def _holds_all(self):
        return len({len(host) for host in self.world.living()}) == 1

    def _before_due(self, seconds, action):
        self.world.at(self.due_s - seconds, action)

    def _burst(self, name, seconds):
        """Post as much as `pi` needs so many seconds for."""
        # Only urgent records are sent before a report.
        attributes = {"priority": "5"} if name != "hub" and self.rng.random() < 0.5 else {}
        self.house.burst(self.house[name], round(seconds * self.bytes_per_s / TEXT_BYTES), **attributes)

    def _report(self, name):
        self.house.take_report(name, "alive")

    def _far_machine(self):
        return self.rng.choice(("pi", "till")) if self.has_till else "pi"

    # --- the faults ---------------------------------------------------------------------------------------

    def bursts(self):
        """Keep all links up. The report may wait behind a backlog of its own machine."""
        rng, reporter = self.rng, self._far_machine()
        self._before_due(rng.uniform(15, 40), partial(self._burst, "hub", BACKLOG_S_MAX))
        report_s = rng.uniform(0.5, 5)
        if rng.random() < 0.6:
            self._before_due(report_s + 0.5, partial(self._burst, reporter, rng.choice((5, 20, 40))))
        self._before_due(report_s, partial(self._report, reporter))

    def restart(self):
        """Restart the hub with a backlog for `pi`, whose site takes the report meanwhile."""
        house, rng = self.house, self.rng
        hub, back_s = house["hub"], rng.uniform(8, 20)
        self._before_due(back_s + 11, partial(self._burst, "hub", BACKLOG_S_MAX))
        self._before_due(back_s + 10, partial(house.stop, hub, rng.choice(("kill", "leave", "power"))))
        self._before_due(back_s + 2, partial(self._report, self._far_machine()))
        self._before_due(back_s, partial(house.start, hub.machine))

    def outage(self):
        """Cut off the machine that takes the report, while both sides post."""
        house, rng, reporter = self.house, self.rng, self._far_machine()
        back_s = rng.uniform(20, 40)
        self._before_due(back_s + 30, partial(house.cut, house[reporter]))
        self._before_due(back_s + 4, partial(self._burst, "hub", BACKLOG_S_MAX))
        self._before_due(back_s + 3, partial(self._burst, reporter, rng.choice((0, 5, 20))))
        self._before_due(back_s + 2, partial(self._report, reporter))
        self._before_due(back_s, house.heal)
