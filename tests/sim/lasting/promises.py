"""What users are promised about checks, judged from what clients did and what feeds showed.

Concurrent edits are decided by clocks. So a run makes all definitions, pauses and retractions of a name on
one machine, which keeps its disk. The last of them must then hold, whatever is reported elsewhere.
"""

from collections import defaultdict
from typing import NamedTuple

from tests.sim.later.promises import RELAY_S, Promises
from tests.sim.world import Violation
from validator import Record
from validator.series import is_planned, name_of, rank_of, tags_in

KINDS = {"reminder": "reminder", "recovered": "back", "command-failed": "failed"}


class Report(NamedTuple):
    """`seen_as` is the rank of the record that carries it, which is a plan or a value."""

    planned: int
    due_at: int
    seen_as: int


class Wish(NamedTuple):
    """A schedule or the end of a pause, as a person has last set it. None and 0 are their removal."""

    value: object
    machine: object
    at_s: float


class Notice(NamedTuple):
    name: str
    kind: str
    record: Record
    host: object
    at_ms: int

    @property
    def planned(self):
        return rank_of(self.record)[0]


def kind_of(record):
    tags = tags_in(record.attributes)
    if "command-failed" in tags and "report-missing" not in tags:
        return "still failed" if "reminder" in tags else "failed"
    if is_planned(record) and "reminder" not in tags:
        return "alarm"
    return next((kind for tag, kind in KINDS.items() if tag in tags), "")


class CheckPromises(Promises):
    def __init__(self, world):
        super().__init__(world)
        self.reports, self.ends = defaultdict(list), defaultdict(list)  # by name
        self.schedules, self.pauses = {}, {}  # `Wish` by name
        self.notices = {}  # by id

    def posted(self, host, name, rank, plan=None):
        """`CheckCluster` notes the posts that are reports."""

    def wish(self, host, name, schedule):
        self.schedules[name] = Wish(schedule, host.machine, self.world.now_s)

    def wish_pause(self, host, name, until_ms):
        under = [each for each in self.pauses if not until_ms and name[-1] == "/" and each.startswith(name)]
        self.pauses |= dict.fromkeys([name, *under], Wish(until_ms, host.machine, self.world.now_s))

    def pauses_of(self, name, wall_ms):
        wishes = (self.pauses.get(each) for each in (name, name[: name.rfind("/") + 1]))
        return [wish for wish in wishes if wish and wish.value > wall_ms]

    # --- at each record -----------------------------------------------------------------------------------

    def stored(self, host, record, *, own):
        if record.is_tombstone:
            if (notice := self.notices.get(record.id)) and not self._is_false(notice):
                raise Violation(f"a true alarm is retracted: {host}, {notice}")
        elif own and (kind := kind_of(record)):
            notice = Notice(name_of(record), kind, record, host, host.wall_ms())
            if self.notices.setdefault(record.id, notice).record.digest != record.digest:
                raise Violation(f"twice: {host} makes a second record with the id of {notice}")
            self.world.totals[kind] += 1
            if is_planned(record) and kind != "failed":
                self._check_wishes(host, notice)
                if kind != "still failed":
                    self._check_reports(host, notice)

    def _is_false(self, notice):
        ranks = [report.planned for report in self.reports[notice.name]] + self.ends[notice.name]
        return any(notice.planned < rank <= notice.record.time_stamp for rank in ranks)

    def _check_wishes(self, host, notice):
        if any(self._knows(host, wish) for wish in self.pauses_of(notice.name, notice.at_ms)):
            raise Violation(f"a pause is undone: {host} stores {notice}")
        if (wish := self.schedules.get(notice.name)) and wish.value is None and self._knows(host, wish):
            raise Violation(f"a retracted check is revived: {host} stores {notice}")

    def _knows(self, host, wish):
        source = self.world.host_at(wish.machine.address)
        is_spread = source and self.world.now_s > wish.at_s + RELAY_S and self._reaches(host, source)
        return source is host or is_spread

    def _check_reports(self, host, notice):
        reports, stamp = self.reports[notice.name], notice.record.time_stamp
        due = [report.due_at for report in reports if report.planned == notice.planned]
        if not due or not min(due) <= stamp <= notice.at_ms:
            raise Violation(f"early: {host} stores {notice}, due at {due}")
        between = [report.seen_as for report in reports if notice.planned < report.planned < stamp]
        by_s = self.world.now_s - RELAY_S
        for other in self.world.living():
            seen = other.seen.get(notice.name, {})
            if self._reaches(host, other) and any(seen.get(rank, by_s) < by_s for rank in between):
                raise Violation(f"false alarm: {host} stores {notice}, but {other} has a later report")
        for first in self.alarms(notice.name, notice.planned) if notice.kind == "alarm" else ():
            if first.record.id != notice.record.id and first.host.alive and self._reaches(host, first.host):
                raise Violation(f"twice: {host} stores {notice} after {first}")

    def alarms(self, name, planned):
        return [
            n for n in self.notices.values() if (n.name, n.kind) == (name, "alarm") and n.planned == planned
        ]

    # --- at the end ---------------------------------------------------------------------------------------

    def check_end(self):
        """Call this when all nodes have been linked for a while, and all reports are overdue."""
        living = self.world.living()
        for name, wish in self.schedules.items():
            is_paused = self.pauses_of(name, living[0].wall_ms())
            states = {host.state(name) for host in living}
            if wish.value is None and states != {None}:
                raise Violation(f"a retracted check is revived: {name} is {states}")
            if wish.value is not None and states != {"paused" if is_paused else "late"}:
                raise Violation(f"{'a pause is undone' if is_paused else 'lost'}: {name} is {states}")
            if wish.value is not None and not is_paused:
                self._check_rung(name, wish, living)

    def _check_rung(self, name, wish, living):
        reports = {host.status(name).report.planned for host in living}
        seen = {rank for h in self.world.hosts if h.machine is wish.machine for rank in h.seen.get(name, ())}
        if len(reports) > 1 or min(reports) < max(r.planned for r in self.reports[name] if r.seen_as in seen):
            raise Violation(f"a report of {name} is forgotten: the nodes have {reports}")
        (planned,), wall_ms = reports, max(host.wall_ms() for host in living)
        if not any(
            alarm.record.ends_at(self.world.ttl_ms) <= wall_ms or all(h.holds(alarm.record) for h in living)
            for alarm in self.alarms(name, planned)
        ):
            raise Violation(f"silent: no alarm for the report of {name} at {planned}")
        last_ms = max(n.at_ms for n in self.notices.values() if n.name == name and n.planned == planned)
        if wish.value.remind_ms and last_ms < min(h.wall_ms() for h in living) - wish.value.remind_ms - 2_000:
            raise Violation(f"silent: no reminder for {name} since {last_ms}")
