"""Planted bugs in the line of senders."""

from msgspec.structs import replace

from node.notify import backlog, line
from node.notify.backlog import Backlog
from node.notify.line import Line
from tests.planted.bug import Bug
from tests.planted.of_plans import instead, story
from tests.sim.notify import test_stories as stories


def no_settling(patch):
    patch.setattr(Line, "_is_settled", lambda *_: True)
    patch.setattr(line, "SETTLE_S", 0.0)
    patch.setattr(backlog, "LATE_WAIT_S", 0.0)


def tickets_with(taken):
    """`taken` is given the node's last ticket, if any, and its new one."""

    def plant(patch):
        write = Line._write

        def change_and_write(self, note, *arguments):
            if isinstance(note, line.Ticket):
                note = replace(note, taken=taken(self._tickets.get(note.node), note))
            write(self, note, *arguments)

        patch.setattr(Line, "_write", change_and_write)

    return plant


BUGS = (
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
        "older values are sent",
        "after a cut, the last message about a series is not its current value",
        instead(Backlog, "_is_outdated", lambda *_: False),
        story(stories.test_a_value_is_skipped_after_a_newer_one),
        "out of order",
    ),
)
