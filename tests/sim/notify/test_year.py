"""A year of a small house, as its owner's phone shows it. `-s` prints the messages with their dates.

Between events, all wall clocks jump forward together, to just before the next event or alarm. Unless
`DAYFLY_TEST_LONG` is set, only some days of September run.
"""

import os
import re
from datetime import UTC, datetime
from math import inf

import pytest

from cluster.protocol.engine_io import Now
from node.apps.alerts.notify.concurrent_sends import ConcurrentSends
from node.delivery.failure import Failure
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.later.cluster import HOUR_S
from tests.sim.notify.house import House

NIGHTLY, SCRUB, CERTS = "backups/nightly", "nas/scrub", "vps/certs"
SCHEDULES = {NIGHTLY: every(26 * HOUR_S, DAY_S), SCRUB: every(8 * DAY_S), CERTS: every(32 * DAY_S)}
START_S = datetime(2024, 1, 1, tzinfo=UTC).timestamp()

IS_LONG = bool(os.environ.get("DAYFLY_TEST_LONG"))
DAYS = range(366) if IS_LONG else range(249, 260)

# Without the lengths of time, which depend on the second at which a link returns.
EXPECTED = """
18 Jan  backups/nightly failed / no space left on device
19 Jan  backups/nightly reports again
10 Feb  backups/nightly has not reported for …
11 Feb  backups/nightly has not reported for … (late for …)
12 Feb  backups/nightly reports again
25 Feb  pi is down
25 Feb  pi is back after …
10 Mar  nas/scrub failed / 3 checksum errors on sdb
17 Mar  nas/scrub reports again
10 Apr  vps has lost contact with all other machines
10 Apr  vps is back after …
19 May  nas/scrub failed (delayed; failing for …) / 3 checksum errors on sdb
26 May  nas/scrub reports again
19 Jul  vps has lost contact with all other machines
20 Jul  backups/nightly has not reported for …
21 Jul  backups/nightly has not reported for … (late for …)
22 Jul  nas/scrub has not reported for …
22 Jul  backups/nightly has not reported for … (late for …)
22 Jul  vps is back in contact with other machines after …
23 Jul  backups/nightly reports again
28 Jul  nas/scrub reports again
12 Sep  nas/scrub failed (delayed; failing for …)
12 Sep  pi is down (delayed; down for …)
14 Sep  pi is no longer watched
15 Sep  nas/scrub reports again
24 Nov  nas/scrub failed / 3 checksum errors on sdb
26 Nov  nas/scrub is no longer watched
"""


class Year:
    def __init__(self):
        self.house = house = House((0, 700, -400), ttl_s=DAY_S)
        self.nas, self.pi, self.vps = house.machines
        self.shown = []
        self.skipped = {NIGHTLY: {40, 41}, SCRUB: set(), CERTS: set()}  # the days on which a job does not run
        self.failing = {NIGHTLY: {17}, SCRUB: {69, 139, 251, 328}, CERTS: set()}
        house.receiver.on_accept = self._show
        house.blackout(START_S + DAYS[0] * DAY_S - self.now_s(), "leave")
        house.run(10)
        for name, schedule in SCHEDULES.items():
            house.watch(self.host(self.nas), name, schedule)

    def now_s(self):
        return self.house.world.wall_ms(self.nas) / 1000

    def host(self, machine):
        return self.house.world.host_at(machine.address)

    def _show(self, host):
        text = self.house.phone()[-1].replace("\n", " / ")
        self.shown.append((datetime.fromtimestamp(self.now_s(), UTC), text))

    def go_to(self, at_s):
        house = self.house
        while self.now_s() < at_s:
            dues_ms = filter(None, (host.scheduler.alarms.due.first_ms() for host in house.world.living()))
            next_s = min([at_s, *(due_ms / 1000 for due_ms in dues_ms)])
            house.skip(max(next_s - 6 - self.now_s(), 0))
            house.run(8)
            if any(len(host.sender().backlog) for host in house.world.living()):
                house.run(70)

    def job(self, name, machine, day):
        if self.host(machine) and day not in self.skipped[name]:
            failure = "3 checksum errors on sdb" if name == SCRUB else "no space left on device"
            self.house.report(self.host(machine), name, failure if day in self.failing[name] else "")

    def events(self):
        """Return the day, the hour and the action of all that happens."""
        house, receiver, nas, pi, vps = self.house, self.house.receiver, self.nas, self.pi, self.vps
        refusal = Failure("401", unreachable=True, status=401)

        def cut_line():
            house.cut(self.host(vps))
            receiver.unreachable = {nas, pi}

        def mend_line():
            house.heal()
            receiver.unreachable = set()

        def stop(how, *machines):
            return lambda: [house.stop(self.host(machine), how) for machine in machines]

        def start(*machines):
            return lambda: [house.start(machine) for machine in machines]

        return [
            # A reboot, and a pulled plug.
            (25, 10, stop("leave", pi)),
            (25, 10.02, start(pi)),
            (55, 14, stop("power", pi)),
            (55, 16, start(pi)),
            # The line is cut for an evening.
            (100, 18, cut_line),
            (100, 22, mend_line),
            # The scrub fails during maintenance.
            (139, 1, lambda: house.hold(self.host(nas), "nas/", 8 * HOUR_S)),
            # The house is dark for three days.
            (200, 12, stop("power", nas, pi)),
            (203, 12, start(nas, pi)),
            # The phone's token is revoked for five days, in which the scrub fails and the Pi dies.
            (250, 12, lambda: receiver.refusals.update(phone=refusal)),
            (252, 12, stop("power", pi)),
            (255, 12, receiver.refusals.clear),
            (257, 12, lambda: house.forget(self.host(nas), pi)),
            # The scrub is given up.
            (330, 12, lambda: house.retract_check(self.host(nas), SCRUB)),
        ]

    def run(self):
        events = [(day, hour, action, 150) for day, hour, action in self.events() if day in DAYS]
        for day in DAYS:
            jobs = [(NIGHTLY, self.nas, 2.5, True), (SCRUB, self.nas, 4, day % 7 == 6)]
            jobs.append((CERTS, self.vps, 5, day % 30 == 0))
            for name, machine, hour, runs in jobs:
                if runs:
                    events.append((day, hour, lambda n=name, m=machine, d=day: self.job(n, m, d), 1))
        for day, hour, action, watch_s in sorted(events, key=lambda event: event[:2]):
            self.go_to(START_S + day * DAY_S + hour * HOUR_S)
            action()
            self.house.run(watch_s)


@pytest.fixture(autouse=True)
def _forget_sent_states_by_the_wall_clock(monkeypatch):
    """Let a sender forget what it has sent after one TTL of wall time.

    It normally counts monotonic time too, which the jumps leave out. It would thus remember for the whole
    year, and take the next message of another sender for a crossing.
    """
    apply = ConcurrentSends.apply_delivered

    def apply_delivered(sends, delivered, time_stamp, now):
        apply(sends, delivered, time_stamp, Now(-inf, now.wall_ms))

    monkeypatch.setattr(ConcurrentSends, "apply_delivered", apply_delivered)


@pytest.mark.heavy
def test_a_year_reads_as_it_happened(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)
    year = Year()
    year.run()
    for at, text in year.shown:
        print(f"{at:%d %b %H:%M}  {text}")
    lines = [re.sub(r"\d+ (s|min|h|days)\b", "…", f"{at:%d %b}  {text}") for at, text in year.shown]
    expected = [line for line in EXPECTED.strip().splitlines() if IS_LONG or " Sep " in line]
    assert sorted(lines) == sorted(expected)
