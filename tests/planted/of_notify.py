"""Planted bugs in forwarding. Most go in where a sender appends to its log."""

from msgspec.structs import replace

from node.notify import backlog, settling
from node.notify.notification_log import NotificationLog, Ticket
from tests.planted.bug import Bug
from tests.planted.of_plans import story
from tests.sim.notify import test_last_word as last_word
from tests.sim.notify import test_stories as stories


def no_settling(patch):
    patch.setattr(settling, "SETTLE_S", 0.0)
    patch.setattr(settling, "COMPARING_S_MAX", 0.0)
    patch.setattr(backlog, "LATE_WAIT_S", 0.0)


def log_of(log_type):
    return lambda patch: patch.setattr("node.notify.sender.NotificationLog", log_type)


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


def no_crossings(patch):
    patch.setattr("node.notify.crossings.Crossings.take", lambda self, now: [])


BUGS = (
    Bug(
        "clocks order crossed messages",
        "after a split, the phone ends on a failure although the check is up",
        no_crossings,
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
