"""A cluster with a phone and a heartbeat, whose clocks can be set."""

from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial

from cluster.membership.clock_disputes import PLAUSIBLE_FROM_MS
from tests.sim.clocks.host import ClockHost
from tests.sim.notify.house import House
from tests.sim.world import START_WALL_MS

MINUTE_S, HOUR_S, DAY_S = 60, 3_600, 86_400
MONTH_S, YEAR_S = 30 * DAY_S, 365 * DAY_S
BEAT_S = 30

# A year after the first plausible time, so that a clock can be behind with and without looking wrong.
OFFSET_MS = PLAUSIBLE_FROM_MS + YEAR_S * 1000 - START_WALL_MS


@dataclass
class Disk:
    saved_ms: int | None = None
    records: dict = field(default_factory=dict)


class ClockCluster(House):
    def __init__(self, count=2, **options):
        self.forwarding_type = partial(ClockHost, defaultdict(Disk))
        super().__init__((OFFSET_MS,) * count, ttl_s=DAY_S, **options)
        self.add_rule("beat", every_ms=BEAT_S * 1000)

    def set_clocks(self, wrong_by_s, machines=None):
        """Make these clocks, or all, wrong by so much. 0 corrects them."""
        for machine in machines or self.machines:
            self.world.note(f"the clock of {machine.address} is wrong by {wrong_by_s} s")
            self.world.steps_ms[machine.address] = round(wrong_by_s * 1000)

    def restart(self, machines=None):
        """Kill and start the nodes of these machines, or all. Return the new ones."""
        machines = self.machines if machines is None else machines
        for machine in machines:
            self.stop(self.world.host_at(machine.address))
        return [self.start(machine) for machine in machines]

    def heard(self, since_s, rule="phone"):
        """Return the texts that the destination has got since this time."""
        return [each.message.text for each in self.receiver.got[rule] if each.at_s >= since_s]
