"""A `LastWordRun` that also has a laptop, a calendar, stalls, full stores and failing disks.

Besides the last word, it checks three promises:

- A person hears no alarm about a check whose report or pause had reached all watched machines before.
- No message is repeated without bound.
- Every wait ends.
"""

from collections import Counter, defaultdict
from functools import partial
from math import inf

from node.apps.alerts.checks.schedule import Schedule
from node.apps.alerts.notify.backlog import REFUSALS_MAX
from node.apps.alerts.notify.rate_limit import BURST, LEAK_MS
from node.apps.alerts.notify.reasons import Reason
from storage import StoreLimits
from tests.sim.lasting.cluster import DAY_S
from tests.sim.notify.house import House
from tests.sim.notify.last_word import FAULTS, SCHEDULES, LastWordRun
from tests.sim.world import Violation
from validator.series import FAILED_TAG, MISSING_TAG, name_of, rank_of, tags_in
from validator.stored_time import is_from_the_future

# The job runs in three minutes of five, so its gaps differ as those of a working day do.
MINUTES = [minute for minute in range(60) if minute % 5 < 3]
CALENDAR = Schedule(cron=f"{','.join(map(str, MINUTES))} * * * *", grace_ms=10_000, remind_ms=0)

HOUSEHOLD_FAULTS = ("trip", "trip", "trip", "sleep", "stalls", "steps", "full", "disk")
# After these, a watched machine may no longer know what it knew.
ERASING_FAULTS = ("old disk", "clock", "forget")

# Each node may try a message `REFUSALS_MAX` times at once. A run is too short for more rare repeats.
RARE_REPEATS_MAX = 4
LONG_WAITS_MAX = 4
REST_S = 25


class HouseholdRun(LastWordRun):
    faults_per_step = 0.35
    rounds = 2
    sizes = (1, 1, 2, 2, 3)  # without the laptop
    schedules = SCHEDULES | {"jobs/calendar": CALENDAR}

    def __init__(self, seed, watch=None):
        super().__init__(seed, watch)
        others = [fault for fault in FAULTS if seed % 3 == 0 or fault not in ERASING_FAULTS]
        self.faults = (*HOUSEHOLD_FAULTS, *others)
        *self._watched, self._laptop = self.house.machines
        self._is_webhook = self.house.first[0].sender().rule.is_webhook
        self._reports = defaultdict(dict)  # by name and time, since when all watched machines have a report
        self._paused_s = {}  # by name, since when all watched machines know that it is paused
        self._posted_failures = set()  # the digests of those that jobs have posted, and no timer
        self._copies = Counter()
        self._restless = set()  # the hosts that stall, or whose clocks step, again and again
        self._begins_away = seed % 10 == 0
        self._minute = None
        self._is_calendar_on = True

    def _new_house(self, offsets_ms, url, **options):
        limits = {n: StoreLimits(records_max=300) for n in range(len(offsets_ms) + 1)}
        return House([*offsets_ms, 0], url, laptops=[len(offsets_ms)], limits=limits, **options)

    def run(self):
        self._run_calendar()
        if self._begins_away:
            self._pause_behind_the_laptop()
        totals = super().run()
        self._come_to_rest()
        return totals

    # --- jobs and faults ----------------------------------------------------------------------------------

    def _act(self):
        before = set(self.world.posted)
        super()._act()
        self._posted_failures |= self.world.posted.keys() - before
        self._note_what_is_known()

    def _run_calendar(self):
        self.world.at(self.world.now_s + 5, self._run_calendar)
        hosts = [host for host in self._answering() if host.machine in self._watched]
        if hosts and self._is_calendar_on and self._minute != hosts[0].wall_ms() // 60_000:
            self._minute = hosts[0].wall_ms() // 60_000
            if self._minute % 60 in MINUTES:
                self.house.report(hosts[0], "jobs/calendar")
        self._note_what_is_known()

    def _cause(self, fault, host):
        house = self.house
        laptop = self.world.host_at(self._laptop.address)
        if fault not in HOUSEHOLD_FAULTS:
            super()._cause(fault, host)
        elif fault == "trip" and laptop:
            house.cut(laptop)
            self._ends.append(self._heal)
        elif fault == "sleep" and laptop and not laptop.paused:
            house.pause(laptop, suspend=True)
            self._ends.append(partial(house.resume, laptop))
        elif fault in ("stalls", "steps") and host not in self._restless:
            self._restless.add(host)  # This lasts as long as the node, also through the quiet periods.
            self._disturb(host, 4_000 if fault == "steps" else 0)
        elif fault == "full":
            house.fill(host, self.rng.choice((60, 120)))
        elif fault == "disk":
            host.store.trouble = "the disk is read-only"
            self._ends.append(partial(setattr, host.store, "trouble", ""))

    def _pause_behind_the_laptop(self):
        """Make the laptop raise an alarm that no report disproves. Random trips are mostly too short."""
        self.house.run(1)
        self._cause("trip", None)
        self.house.hold(self.house.first[0], "jobs/poll", 100)
        self.house.run(30)
        self._ends.pop()()
        self.house.run(20)

    def _disturb(self, host, step_ms):
        if not host.alive:
            return
        if step_ms:
            self._move_clock(host.machine, step_ms)
        elif not host.paused:
            self.house.pause(host)
            self.world.at(self.world.now_s + 5, partial(self.house.resume, host))
        self.world.at(self.world.now_s + (30 if step_ms else 50), partial(self._disturb, host, -step_ms))

    def _mend(self):
        super()._mend()
        if all(host.machine is self._laptop for host in self.world.living()):  # A laptop corrects nothing.
            self._start(self._watched[0])

    # --- no false alarm, and few repeats ------------------------------------------------------------------

    def _note_what_is_known(self):
        hosts = [self.world.host_at(machine.address) for machine in self._watched]
        for name in self.schedules:
            statuses = [host and host.status(name) for host in hosts]
            if all(statuses):
                self._reports[name].setdefault(
                    min(each.report.planned for each in statuses), self.world.now_s
                )
            if all(each and each.paused_until for each in statuses):
                self._paused_s.setdefault(name, self.world.now_s)
            else:
                self._paused_s.pop(name, None)

    def _note_message(self, host):
        super()._note_message(host)
        self._note_what_is_known()
        for record in self.receiver.got["phone"][-1].records:
            self._copies[record.id] += 1
            if self._copies[record.id] > REFUSALS_MAX * len(self.house.machines) + RARE_REPEATS_MAX:
                raise Violation(f"repeated without bound: {record.raw}")
            if not self._is_webhook and not any(self.world.totals[fault] for fault in ERASING_FAULTS):
                self._judge(record)

    def _judge(self, record):
        name, tags = name_of(record), tags_in(record.attributes)
        if record.digest in self._posted_failures or not {MISSING_TAG, FAILED_TAG} & set(tags):
            return
        self.world.totals["judged alarms"] += 1
        # A correction is no record, and is checked just before its request.
        _, raised_s = self.world.posted.get(record.digest, (None, self.world.now_s - 1))
        if self._paused_s.get(name, inf) < raised_s:
            raise Violation(f"false alarm during a pause: {record.raw}")
        planned = rank_of(record)[0] + 1  # A held failure ranks just before its report.
        is_renewed = any(at > planned and known_s < raised_s for at, known_s in self._reports[name].items())
        if is_renewed and record.digest in self.world.posted:
            raise Violation(f"false alarm about a punctual job: {record.raw}")

    # --- every wait ends ----------------------------------------------------------------------------------

    def _excused(self):
        if self.house.rate_limited() and len(self.house.phone()) < BURST:
            raise Violation("a wait does not end: the rate limit is closed without a flood")
        senders = [
            host.sender() for host in self.world.living() if host.sender().reason is Reason.BACKING_OFF
        ]
        rare = {item.name for s in senders for item in s.backlog if s.backlog.is_deprioritized(item)}
        return super()._excused() | rare

    def _disagreements(self):
        excused = self._excused()
        waiting = {
            (item.id, "nothing", f"waiting at {host}")
            for host in self.world.living()
            for item in host.sender().backlog
            if item.name not in excused and not is_from_the_future(item.time_stamp, host.wall_ms())
        }
        return super()._disagreements() | waiting

    def _states(self, host, words):
        states = super()._states(host, words)
        for each in self.world.living():
            kinds = {trouble.kind for trouble in each.health.own}
            for kind in ("store", "disk"):
                states[f"nodes/{each.address}/health:{kind}"] = "ill" if kind in kinds else "up"
        return states

    def _come_to_rest(self):
        """Let long waits pass without new trouble, until nothing is excused. No message may follow."""
        self._is_polling = False
        self._is_calendar_on = False
        self.house.hold(self.world.living()[0], "", DAY_S)
        for _ in range(LONG_WAITS_MAX):
            self._wait_for_agreement()
            if not self._excused() and not any(host.health.own for host in self.world.living()):
                break
            self.house.skip(max(LEAK_MS.values()) / 1000)
        else:
            raise Violation(f"a wait does not end: {self._excused()}")
        count = len(self.house.phone())
        self.house.run(REST_S)
        if self.house.phone()[count:]:
            raise Violation(f"repeated without bound: {self.house.phone()[count:]}")
