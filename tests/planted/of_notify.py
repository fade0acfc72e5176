"""Planted bugs in forwarding. Most go in where a sender appends to its log."""

import dataclasses
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from cluster.membership.clock_disputes import ClockDisputes
from cluster.membership.suspicions import Suspicions
from node.apps.alerts import spare_file
from node.apps.alerts.checks import origins
from node.apps.alerts.notify import backlog, current_states, settling
from node.apps.alerts.notify.jobs import Job
from node.apps.alerts.notify.last_sent import LastSentEntries
from node.apps.alerts.notify.late_recipients import LateRecipients
from node.apps.alerts.notify.notification_log import NotificationLog, Ticket
from node.apps.alerts.notify.open_alerts import OpenAlerts
from node.apps.alerts.notify.rate_limit import LeakyBucket
from node.apps.alerts.scheduling.false_alarms import FalseAlarms
from node.delivery.failure import Failure
from tests.node.apps.alerts import test_spare_file
from tests.planted.bug import Bug, Catcher
from tests.planted.of_plans import instead, story
from tests.sim.clocks import test_stories as clocks
from tests.sim.members import test_fleet as fleet
from tests.sim.notify import test_last_word as last_word
from tests.sim.notify import test_late_recipients as late
from tests.sim.notify import test_stories as stories
from tests.sim.notify.household import HouseholdRun


def no_settling(patch):
    patch.setattr(settling, "SETTLE_S", 0.0)
    patch.setattr(settling, "COMPARING_S_MAX", 0.0)
    patch.setattr(backlog, "LATE_WAIT_S", 0.0)


def log_of(log_type):
    return lambda patch: patch.setattr("node.apps.alerts.notify.sender.NotificationLog", log_type)


def tickets_with(taken):
    """`taken` is given the node's last ticket, if any, and its new one."""

    class Log(NotificationLog):
        last = None

        def append(self, entry, now, outlives_ms=0):
            if isinstance(entry, Ticket):
                entry = self.last = replace(entry, taken=taken(self.last, entry))
            super().append(entry, now, outlives_ms)

    return log_of(Log)


class StampedByOwnClock(NotificationLog):
    def append(self, entry, now, outlives_ms=0):
        super().append(entry, now)


def no_concurrent_sends(patch):
    patch.setattr("node.apps.alerts.notify.concurrent_sends.ConcurrentSends.take", lambda self, now: [])


def corrections_ignore_pauses(patch):
    patch.setattr(current_states.CurrentState, "is_paused", False)


def gateways_deliver_nothing(patch):
    fail = OpenAlerts.fail
    patch.setattr(
        OpenAlerts,
        "fail",
        lambda self, failure, now: fail(
            self, dataclasses.replace(failure, unconnected=failure.unconnected or failure.status == 502), now
        ),
    )


def the_winner_gives_way(patch):
    verdict = ClockDisputes.verdict
    patch.setattr(
        ClockDisputes, "verdict", lambda self, now: "lost" if not verdict(self, now) and self.pending else ""
    )


def spare_files_have_every_key(patch):
    decode = spare_file.decode
    patch.setattr(spare_file, "decode", lambda data: replace(decode(data), keys=["one", "two"]))


def restore_with_another_key():
    with TemporaryDirectory() as folder:
        test_spare_file.test_only_a_file_of_an_accepted_cluster_key_is_restored(Path(folder), ["two"], 0)


def run_households():
    for seed in (*range(0, 60, 10), *range(1, 7)):
        HouseholdRun(seed).run()


HOUSEHOLDS = Catcher("tests/sim/notify/household.py (12 seeds)", run_households)

BUGS = (
    Bug(
        "what was told is not noted",
        "a correction repeats for ever",
        instead(LastSentEntries, "confirm", lambda *arguments: None),
        HOUSEHOLDS,
        "without bound|does not end",
    ),
    Bug(
        "a rate limit never opens",
        "after its first message, a category stays silent",
        instead(LeakyBucket, "allowed", lambda self, wall_ms: 0 if self.at else 1),
        HOUSEHOLDS,
        "does not end",
    ),
    Bug(
        "a laptop's alarms count",
        "a laptop that comes home accuses punctual and paused jobs",
        instead(origins, "is_unconfirmed", lambda *arguments: False),
        HOUSEHOLDS,
        "false alarm",
    ),
    Bug(
        "corrections ignore pauses",
        "a paused check rings",
        corrections_ignore_pauses,
        story(last_word.test_trouble_that_has_expired_unsent_is_not_made_up_during_a_pause),
        "during a pause",
    ),
    Bug(
        "no maybe before a request",
        "a failure whose sender has died never gets its end",
        instead(LastSentEntries, "begin", lambda *arguments: None),
        story(last_word.test_trouble_whose_sender_dies_before_the_answer_gets_its_end),
        "wrong last word",
    ),
    Bug(
        "a request overtakes the disk",
        "a failure whose sender loses power at once never gets its end",
        instead(Job, "needs_save", False),
        story(last_word.test_an_alert_whose_sender_loses_power_as_the_request_leaves_gets_its_end),
        "wrong last word",
    ),
    Bug(
        "a 502 means that nothing has arrived",
        "a failure that has passed a gateway never gets its end",
        gateways_deliver_nothing,
        story(
            last_word.test_only_trouble_that_may_have_arrived_gets_its_end,
            Failure("502", unreachable=True, status=502),
            ["weekly is no longer watched"],
        ),
        "wrong last word",
    ),
    Bug(
        "a new message goes to a late recipient too",
        "a recovery overtakes its alarm",
        instead(LateRecipients, "recipients", frozenset()),
        story(late.test_an_alarm_and_its_recovery_arrive_in_order_and_a_retry_that_hangs_delays_nobody),
    ),
    Bug(
        "false alarms stay",
        "the alarm of a node that was cut off is never retracted",
        instead(FalseAlarms, "is_false", lambda *arguments: False),
        story(stories.test_an_alarm_that_proves_false_is_corrected_once),
    ),
    Bug(
        "the wrong clock wins",
        "after a power cut, the node with the right time refuses posts",
        the_winner_gives_way,
        story(clocks.test_after_a_power_cut_one_node_goes_on_and_the_other_recovers, 0, -172_800, 0),
    ),
    Bug(
        "no suspicions",
        "in a large cluster, a dead node counts as reached for long",
        instead(Suspicions, "suspect", lambda *arguments: []),
        story(fleet.test_a_dead_node_is_soon_unreached_by_all_and_reported),
    ),
    Bug(
        "a spare file outlives its key",
        "entries from before a rekey come back",
        spare_files_have_every_key,
        Catcher("tests/node/apps/alerts/test_spare_file.py (another key)", restore_with_another_key),
        "another key",
    ),
    Bug(
        "clocks order crossed messages",
        "after a split, the phone ends on a failure although the check is up",
        no_concurrent_sends,
        story(last_word.test_messages_that_cross_are_followed_by_the_state_whatever_the_clocks_say),
        "wrong last word",
    ),
    Bug(
        "no settling",
        "a sender that returns from a split sends records whose receipts are behind them",
        no_settling,
        story(stories.test_a_sender_that_returns_from_a_split_waits_for_the_receipts),
        "twice",
    ),
    Bug(
        "a failing node keeps its place",
        "alerts wait for a node without a route",
        tickets_with(lambda last, new: last.taken if new.error else new.taken),
        story(stories.test_a_node_that_cannot_reach_the_receiver_gives_way),
        "late or lost",
    ),
    Bug(
        "no new ticket after a pause",
        "a node that wakes displaces the sender",
        tickets_with(lambda last, new: last.taken if last and not new.error else new.taken),
        story(stories.test_a_sender_that_wakes_goes_to_the_end_of_the_line),
        "displaced",
    ),
    Bug(
        "places by node id",
        "a node that starts displaces the sender",
        tickets_with(lambda last, new: 0),
        story(stories.test_a_node_that_starts_repeats_nothing_and_displaces_nobody, True),
        "displaced",
    ),
    Bug(
        "a receipt expires before its record",
        "after a restart, a record from a clock that is ahead is sent again",
        log_of(StampedByOwnClock),
        story(stories.test_a_receipt_outlives_a_record_from_a_clock_that_is_ahead),
        "twice",
    ),
)
