"""Planted bugs in the registry, and in the notices that a member is down or back."""

from cluster.registry.machines import ABSENCE, NOTICE, Machines
from node.members import monitor
from node.members.monitor import Monitor
from tests.planted.bug import Bug
from tests.planted.of_plans import instead, story
from tests.sim.members import test_stories as stories
from tests.sim.members.house import DAY_S


def tombstones_expire(patch):
    follow = Machines.follow

    def follow_and_expire(self, own_address, now):
        for entry in list(self._table):
            if not entry.value and entry.version < now.wall_ms - 30 * DAY_S * 1000:
                self._table._remove(entry)
        return follow(self, own_address, now)

    patch.setattr(Machines, "follow", follow_and_expire)


def ringing_is_not_noted(patch):
    report = Monitor._report

    def report_only(self, *arguments):
        written, due_at = report(self, *arguments)
        self._wake_in(monitor.RETRY_S)
        return [entry for entry in written if not entry.key.startswith(NOTICE)], due_at

    patch.setattr(Monitor, "_report", report_only)
    patch.setattr(Monitor, "_unnoted", lambda self, now: [])


def stamped_by_each_observer(patch):
    store = Monitor._store

    def store_now(self, draft, now, *, is_repeat=False):
        return is_repeat or store(self, draft._replace(time_stamp=now.wall_ms), now)

    patch.setattr(Monitor, "_store", store_now)


def absence_written_at_the_loss(patch):
    """Whoever loses the member first then sets the time for all observers."""
    patch.setattr(monitor, "AHEAD_S", 30.0)


def one_entry(patch):
    """With one key, the end of an absence also overwrites a notice that the member has not heard of."""
    end = Monitor._return

    def end_both(self, id, contacts, now):
        written = end(self, id, contacts, now)
        if [entry.key for entry in written] == [f"{ABSENCE}/{id}"]:
            written.append(self._table.tombstone(f"{NOTICE}/{id}", now.wall_ms))
        return written

    patch.setattr(Monitor, "_return", end_both)


def absence_never_written_anew(patch):
    init = Monitor.__init__

    def init_without_limit(self, *arguments):
        init(self, *arguments)
        self._stale_ms = 2**62

    patch.setattr(Monitor, "__init__", init_without_limit)


ONCE = story(stories.test_a_machine_is_reported_once_and_says_that_it_is_back)
TOGETHER = story(stories.test_observers_that_ring_at_the_same_moment_store_one_record)
FORGOTTEN = story(stories.test_a_forgotten_machine_is_not_revived_by_an_old_disk_but_may_return)

BUGS = (
    Bug("member-tombstones-expire", "An old disk revives a member.", tombstones_expire, FORGOTTEN, "revived"),
    Bug("ringing-not-noted", "A machine that stays off rings again.", ringing_is_not_noted, ONCE, "twice"),
    Bug("own-stamp-on-notice", "Each observer rings.", stamped_by_each_observer, TOGETHER, "twice"),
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
