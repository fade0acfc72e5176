"""Planted bugs in the rule of checks."""

from msgspec.structs import replace

from eventbus import RecordStored
from node.apps.alerts.checks.alarms import Alarms
from node.apps.alerts.checks.alert_schedule import AlertSchedule
from node.apps.alerts.checks.checks import Checks
from node.apps.alerts.plans import order
from node.apps.alerts.scheduling.planner import Planner
from node.apps.alerts.scheduling.tracker import PlanTracker
from tests.planted.bug import Bug
from tests.planted.of_plans import instead, not_saved, story
from tests.sim.lasting import test_stories as stories
from validator.series import has_series, is_planned, name_of


def one_entry(patch):
    """With one key, a report also writes the definition and the pause as its node knows them."""
    init, report = Checks.__init__, Planner.report
    registries = {}

    def init_and_remember(self, table, write, *arguments):
        registries[self] = table, write
        init(self, table, write, *arguments)

    def report_and_overwrite(self, name, *arguments):
        done = report(self, name, *arguments)
        table, write = registries[self.scheduler.checks]
        held = [table.get(key) or table.tombstone(key, 0) for key in (f"check/{name}", f"pause/{name}")]
        write([replace(entry, version=done.plan.planned) for entry in held])
        return done

    patch.setattr(Checks, "__init__", init_and_remember)
    patch.setattr(Planner, "report", report_and_overwrite)


def moved_by_own_clock(patch):
    fire = Alarms.fire_due
    patch.setattr(Alarms, "fire_due", lambda self, _, wall_ms, count: fire(self, wall_ms, wall_ms, count))


def values_replace_reports(patch):
    on_events = PlanTracker.on_events

    def note_and_replace(self, events):
        on_events(self, events)
        for record in (event.record for event in events if type(event) is RecordStored):
            if has_series(record) and not is_planned(record):
                self.adopt(order.replaced(name_of(record), None, record.time_stamp), record.time_stamp)

    patch.setattr(PlanTracker, "on_events", note_and_replace)


VALUE = story(stories.test_a_value_neither_ends_a_check_nor_withdraws_its_alarm, "undefined")
UNDONE = stories.test_a_report_from_beyond_a_cut_undoes_nothing
OUTAGE = story(stories.test_an_overdue_check_rings_once_after_any_outage, 51, "power")

BUGS = (
    Bug("one-entry-with-pause", "A report ends a pause.", one_entry, story(UNDONE, "pause"), "undone"),
    Bug("one-entry-with-check", "A report revives a check.", one_entry, story(UNDONE, "retract"), "revived"),
    Bug("value-replaces-report", "A value ends a check.", values_replace_reports, VALUE, "silent"),
    Bug(
        "check-tombstones-not-kept",
        "An old disk revives a check.",
        not_saved(lambda entry: not entry.value),
        story(stories.test_an_old_disk_does_not_revive_a_retracted_check, True),
        "revived",
    ),
    Bug(
        "stamp-never-moves",
        "After a long outage, nothing rings.",
        instead(AlertSchedule, "life_ms", property(lambda self: 2**53)),
        OUTAGE,
        "silent",
    ),
    Bug(
        "last-alert-not-kept",
        "A dead job rings again and again.",
        not_saved(lambda entry: entry.key.startswith("rung/")),
        story(stories.test_a_dead_job_stays_late_and_rings_once_without_reminders),
        "twice",
    ),
    Bug(
        "stamp-moves-by-own-clock",
        "Nodes whose clocks differ ring twice.",
        moved_by_own_clock,
        story(stories.test_nodes_whose_clocks_are_on_either_side_of_a_step_ring_once),
        "twice",
    ),
    Bug(
        "stamp-moves-by-old-pings",
        "Nodes that start together ring twice.",
        instead(AlertSchedule, "horizon_needed_ms", lambda self, horizon_ms, wall_ms: horizon_ms),
        OUTAGE,
        "twice",
    ),
)
