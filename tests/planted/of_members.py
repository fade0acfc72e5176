"""Planted bugs in the registry, and in the notices that a member is down or back."""

from cluster.protocol.engine_io import ChangeTable
from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.machines import ABSENCE, NOTICE
from cluster.registry.table import RegistryTable
from node.apps.alerts.members import monitor
from node.apps.alerts.members.monitor import Monitor
from tests.planted.bug import Bug
from tests.planted.of_plans import instead, not_saved, stamped_when_stored, story
from tests.sim.members import test_stories as stories
from validator.series import DOWN_TAG


def notice_is_not_noted(patch):
    """The registry takes no `notice/ID`, but claims to hold it. The monitor then keeps looking."""
    merge, holds, tick = RegistryTable.merge, RegistryTable.holds, Monitor.tick

    def merge_others(self, entry, *, bounded):
        return not entry.key.startswith(NOTICE) and merge(self, entry, bounded=bounded)

    def tick_again(self, *arguments, **options):
        inputs = tick(self, *arguments, **options)
        self.wait_s = min(self.wait_s, monitor.RETRY_S)
        return inputs

    patch.setattr(RegistryTable, "merge", merge_others)
    patch.setattr(RegistryTable, "holds", lambda self, it: it.key.startswith(NOTICE) or holds(self, it))
    patch.setattr(Monitor, "tick", tick_again)


def absence_written_at_the_loss(patch):
    """Whoever loses the member first then sets the time for all observers."""
    patch.setattr(monitor, "AHEAD_S", 30.0)


def one_entry(patch):
    """With one key, the end of an absence also overwrites a notice that the member has not heard of."""
    tick = Monitor.tick

    def tick_and_end_both(self, contacts, now, **options):
        inputs = tick(self, contacts, now, **options)
        for change in [each for each in inputs if isinstance(each, ChangeTable)]:
            keys = [entry.key for entry in change.entries if not entry.value]
            if len(keys) == 1 and keys[0].startswith(ABSENCE):
                tombstone = RegistryEntry(keys[0].replace(ABSENCE, NOTICE), now.wall_ms, b"")
                inputs.append(ChangeTable("registry", [tombstone]))
        return inputs

    patch.setattr(Monitor, "tick", tick_and_end_both)


def absence_never_written_anew(patch):
    init = Monitor.__init__

    def init_without_limit(self, table, machines, admission, ttl_ms):
        init(self, table, machines, admission, 2**62)

    patch.setattr(monitor, "STALE_MS", 2**62)
    patch.setattr(Monitor, "__init__", init_without_limit)


ONCE = story(stories.test_a_machine_is_reported_once_and_says_that_it_is_back)
TOGETHER = story(stories.test_observers_that_ring_at_the_same_moment_store_one_record)
FORGOTTEN = story(stories.test_a_forgotten_machine_is_not_revived_by_an_old_disk_but_may_return)

BUGS = (
    Bug(
        "member-tombstones-not-kept",
        "An old disk revives a member.",
        not_saved(lambda entry: not entry.value),
        FORGOTTEN,
        "revived",
    ),
    Bug("notice-not-noted", "A machine that stays off rings again.", notice_is_not_noted, ONCE, "twice"),
    Bug("own-stamp-on-notice", "Each observer rings.", stamped_when_stored(DOWN_TAG), TOGETHER, "twice"),
    Bug(
        "absence-at-the-loss",
        "An observer rings before its own wait is over.",
        absence_written_at_the_loss,
        story(stories.test_a_cut_that_one_observer_has_seen_does_not_shorten_the_wait_of_another),
        "too early",
    ),
    Bug(
        "one-entry-for-absence-and-notice",
        "A machine that runs stays reported as down.",
        one_entry,
        story(stories.test_a_notice_is_answered_although_the_machine_had_already_ended_its_absence),
        "unanswered",
    ),
    Bug(
        "absence-never-renewed",
        "A notice that is older than the TTL is never stored.",
        absence_never_written_anew,
        story(stories.test_an_absence_that_was_interrupted_for_longer_than_the_ttl_still_rings),
        "silent",
    ),
    Bug(
        "goodbye-is-a-loss",
        "A reboot rings.",
        instead(monitor, "STOPPED_FACTOR", 1),
        story(stories.test_a_rolling_restart_is_silent, "leave", 295),
        "too early",
    ),
)
