"""The clients of checks, and the faults that concern the registry. Every step runs under `CheckPromises`."""

from functools import partial

from node.admission import PostedRecord
from node.apps.alerts.checks.entries import UNKNOWN_RUN, Options
from node.apps.alerts.checks.schedule import Schedule
from node.apps.alerts.scheduling.results import Scheduled
from tests.sim.lasting.host import CheckHost
from tests.sim.lasting.promises import CheckPromises, Report
from tests.sim.later.cluster import Cluster

DAY_S = 86_400


def every(within_s, remind_s=0, values=False):
    return Schedule(within_s * 1000, remind_ms=remind_s * 1000, values=values)


class CheckCluster(Cluster):
    """As over HTTP, a definition, a pause or a retraction is saved before it counts as done."""

    promises_type = CheckPromises

    def __init__(self, *arguments, **options):
        self._registries = {}
        self.host_type = partial(CheckHost, self._registries)
        super().__init__(*arguments, **options)
        self.run(2)

    def said(self, name=None):
        """Return the kinds of the notices that any node has stored, in the order of their making."""
        return [each.kind for each in self.promises.notices.values() if name in (None, each.name)]

    def standing(self, name=None):
        """Like `said`, for the notices that all nodes still show."""
        notices = (each for each in self.promises.notices.values() if name in (None, each.name))
        held = [(each.kind, {host.holds(each.record) for host in self.world.living()}) for each in notices]
        assert all(len(answers) == 1 for _, answers in held), f"the nodes differ: {held}"
        return [kind for kind, answers in held if True in answers]

    # --- clients ------------------------------------------------------------------------------------------

    def define(self, host, name, schedule):
        due_ms = schedule.due_ms(host.wall_ms())
        done = host.plans.schedule(name, PostedRecord("missing"), due_ms, "back", check_schedule=schedule)
        self.promises.wish(host, name, schedule=schedule)
        host.save()
        return self._reported(host, done)

    def state(self, host, name, schedule, **options):
        """Define without a report, and return what that has done."""
        done = host.plans.define(name, PostedRecord("missing"), "back", schedule, Options(**options))
        self.promises.wish(host, name, schedule=schedule)
        host.save()
        report = host.status(name).report
        self.promises.reports[name].append(Report(report.planned, report.due_at, report.planned))
        return done.result

    def ping(self, host, name, failure="", run=UNKNOWN_RUN):
        return self._reported(host, host.plans.report(name, host.status(name).check, failure, run))

    def expect(self, host, name, within_s, back="back"):
        """Store a report without a definition, as a node with a full registry does."""
        due_ms = host.wall_ms() + within_s * 1000
        return self._reported(host, host.plans.schedule(name, PostedRecord("missing"), due_ms, back))

    def measure(self, host, name, schedule):
        at = self.set(host, name).time_stamp
        self.promises.reports[name].append(Report(at + 1, schedule.due_ms(at), at))

    def hold(self, host, name, seconds):
        until_ms = host.wall_ms() + seconds * 1000
        self.promises.wish_pause(host, name, until_ms)
        assert host.checks.pause(name, until_ms, host.wall_ms())
        host.save()

    def release(self, host, name):
        self.promises.wish_pause(host, name, 0)
        host.checks.resume(name, host.wall_ms())
        host.save()

    def end(self, host, name):
        self.promises.wish(host, name, schedule=None)
        self.promises.wish_pause(host, name, 0)
        host.plans.end_check(name)
        self.cancel(host, name)
        self.promises.ends[name].append(host.scheduler.index.get(name).planned)
        host.save()

    def _reported(self, host, done):
        assert isinstance(done, Scheduled), done
        plan = done.plan
        self.promises.reports[plan.name].append(Report(plan.planned, plan.due_at, plan.planned))
        return plan

    # --- faults -------------------------------------------------------------------------------------------

    def stop(self, host, how="kill", disk=True):
        super().stop(host, how, disk)
        if not disk:
            self._registries.pop(host.machine)

    def backup(self, host):
        return host.journal(), self._registries[host.machine]

    def restore(self, machine, backup):
        """Call this after `stop`."""
        self._disks[machine] = backup[0], self._disks[machine][1]
        self._registries[machine] = backup[1]

    def skip(self, seconds):
        """Move all clocks forward, as if that time had passed. Use it while no node runs."""
        self.world.steps_ms.update({machine.address: round(seconds * 1000) for machine in self.machines})

    def blackout(self, seconds, how="power"):
        """Return the new nodes."""
        for host in self.world.living():
            self.stop(host, how)
        self.skip(seconds)
        return [self.start(machine) for machine in self.machines]
