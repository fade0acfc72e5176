"""Planted bugs in the rule of checks."""

from msgspec.structs import replace

from node.checks.alert_schedule import Ringing
from node.checks.checks import Checks
from node.scheduling.planner import Planner
from tests.planted.bug import Bug
from tests.planted.of_plans import instead, story
from tests.sim.lasting import test_stories as stories
from tests.sim.lasting.cluster import DAY_S


def one_entry(patch):
    """With one key, a report also writes the definition and the pause as its node knows them."""
    report = Planner.report

    def report_and_overwrite(self, name, *arguments):
        done, table = report(self, name, *arguments), self._checks._table
        held = [table.get(key) or table.tombstone(key, 0) for key in (f"check/{name}", f"pause/{name}")]
        self._checks._write([replace(entry, version=done.plan.planned) for entry in held])
        return done

    patch.setattr(Planner, "report", report_and_overwrite)


def ringing_is_not_kept(patch):
    """Only the running node knows that it has rung."""
    init = Checks.__init__

    def forget_and_init(self, table, *arguments):
        for entry in list(table.of_kind("rung").values()):
            table._remove(entry)
        init(self, table, *arguments)

    patch.setattr(Checks, "__init__", forget_and_init)


def tombstones_expire(patch):
    follow = Checks.follow

    def expire_and_follow(self, keys, wall_ms):
        for entry in list(self._table):
            if not entry.value and entry.version < wall_ms - 30 * DAY_S * 1000:
                self._table._remove(entry)
        return follow(self, keys, wall_ms)

    patch.setattr(Checks, "follow", expire_and_follow)


def moved_by_own_clock(patch):
    ring = Checks.ring
    patch.setattr(Checks, "ring", lambda self, _, wall_ms, count: ring(self, wall_ms, wall_ms, count))


UNDONE = stories.test_a_report_from_beyond_a_cut_undoes_nothing
OUTAGE = story(stories.test_an_overdue_check_rings_once_after_any_outage, 51, "power")

BUGS = (
    Bug("one-entry-with-pause", "A report ends a pause.", one_entry, story(UNDONE, "pause"), "undone"),
    Bug("one-entry-with-check", "A report revives a check.", one_entry, story(UNDONE, "retract"), "revived"),
    Bug(
        "check-tombstones-expire",
        "An old disk revives a check.",
        tombstones_expire,
        story(stories.test_an_old_disk_does_not_revive_a_retracted_check, True),
        "revived",
    ),
    Bug(
        "stamp-never-moves",
        "After a long outage, nothing rings.",
        instead(Ringing, "life_ms", property(lambda self: 2**53)),
        OUTAGE,
        "silent",
    ),
    Bug(
        "no-rung",
        "A dead job rings again and again.",
        ringing_is_not_kept,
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
        instead(Ringing, "settled_ms", lambda self, horizon_ms, wall_ms: horizon_ms),
        OUTAGE,
        "twice",
    ),
)
