"""A cluster with a phone and a heartbeat, whose clocks can be set."""

from tests.sim.later.promises import Promises
from tests.sim.notify.cluster import NotifyCluster

MINUTE_S, HOUR_S, DAY_S = 60, 3_600, 86_400
MONTH_S, YEAR_S = 30 * DAY_S, 365 * DAY_S
BEAT_S = 30


class NoPromises(Promises):
    """The promises of the other simulations assume clocks that are right. The tests judge by the phone."""

    def __init__(self, world):
        super().__init__(world)
        self.wish = self.wish_pause = self.posted = self.stored = lambda *arguments, **options: None
        self.reports = self.ends = self.posts


class ClockCluster(NotifyCluster):
    promises_type = NoPromises

    def __init__(self, count=2, **options):
        super().__init__((0,) * count, ttl_s=DAY_S, **options)
        self.add_rule("beat", every_ms=BEAT_S * 1000)

    def set_clocks(self, wrong_by_s, machines=None):
        """Make these clocks, or all, wrong by so much. 0 corrects them."""
        for machine in machines or self.machines:
            self.world.note(f"the clock of {machine.address} is wrong by {wrong_by_s} s")
            self.world.steps_ms[machine.address] = round(wrong_by_s * 1000)

    def restart(self):
        """Kill and start all nodes, and return them."""
        for host in self.world.living():
            self.stop(host)
        return [self.start(machine) for machine in self.machines]

    def heard(self, since_s, rule="phone"):
        """Return the texts that the destination has got since this time."""
        return [each.message.text for each in self.receiver.got[rule] if each.at_s >= since_s]
