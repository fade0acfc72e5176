"""Planted bugs in the rule of plans: scheduled messages, and alarms for missing reports."""

from msgspec.structs import replace

from cluster.engine import contacts
from cluster.tables.exchange import Exchange
from node.admission import Admission
from node.admission.series_order import SeriesOrder
from node.apps.alerts.plans import firing, order
from node.apps.alerts.plans.plan import Lifetimes
from node.apps.alerts.scheduling.false_alarms import FalseAlarms
from tests.planted.bug import Bug, Catcher, case
from tests.sim.later import test_stories as stories


def story(function, *arguments) -> Catcher:
    catcher = case(function, *arguments)
    return Catcher(f"{catcher.name}{list(arguments) or ''}", catcher.run)


def instead(owner, name, replacement):
    return lambda patch: patch.setattr(owner, name, replacement)


def stamped_when_stored(mark):
    """The records whose label has `mark` get the time at which a node stores them."""

    def plant(patch):
        store_own = Admission.store_own

        def store_now(self, id, raw, label, time_stamp, wall_ms):
            return store_own(self, id, raw, label, wall_ms if mark in label else time_stamp, wall_ms)

        patch.setattr(Admission, "store_own", store_now)

    return plant


def not_saved(is_dropped):
    """A restart loses the entries of the registry for which `is_dropped` holds."""

    def plant(patch):
        restore = Exchange.restore

        def restore_others(self, entries):
            restore(self, [entry for entry in entries if not is_dropped(entry)])

        patch.setattr(Exchange, "restore", restore_others)

    return plant


def majority_required(patch) -> None:
    informed = firing.is_informed
    patch.setattr(firing, "is_informed", lambda known, *rest: bool(known.peers) and informed(known, *rest))


def proof_without(**fields):
    disproves = order.disproves
    return instead(order, "disproves", lambda newer, *rest: disproves(replace(newer, **fields), *rest))


ABSENT = stories.test_a_node_that_missed_the_renewals_raises_no_alarm
CANCEL = stories.test_a_cancel_outlives_its_record_and_meets_the_plan
CUT_OFF = stories.test_the_alarm_of_a_node_that_was_cut_off_is_withdrawn_and_rings_nowhere_else
TRUE_ALARM = story(stories.test_a_true_alarm_stays_when_the_reports_return)

BUGS = (
    Bug(
        "only the own clock",
        "a node whose clock is ahead fires before a punctual renewal",
        instead(firing, "horizon_ms", lambda known, now: now.wall_ms),
        story(stories.test_a_renewal_at_the_last_moment_of_the_slowest_clock_is_in_time),
        "false alarm",
    ),
    Bug(
        "no wait after a pause",
        "a node fires before it has heard its peers",
        instead(firing, "is_awake", lambda known, now: True),
        story(ABSENT, "freeze"),
        "false alarm",
    ),
    Bug(
        "only the monotonic clock",
        "a suspend is not noticed as a pause",
        instead(contacts, "wall_clock_jumped", lambda last, now: False),
        story(ABSENT, "suspend"),
        "false alarm",
    ),
    Bug(
        "a plan shorter than the skew",
        "with a short TTL, a renewal has expired when it reaches a node whose clock is ahead",
        lambda patch: patch.setattr("node.apps.alerts.plans.plan.LIFE_MS_MIN", 10_000),
        story(stories.test_with_a_short_ttl_a_renewal_still_reaches_a_clock_that_is_far_ahead),
        "false alarm",
    ),
    Bug(
        "no copies of plans",
        "a cancel expires before it meets its plan",
        instead(Lifetimes, "next_copy_ms", lambda self, plan, after_ms: 2**53),
        story(CANCEL, "cancel"),
        "cancelled, yet sent",
    ),
    Bug(
        "no empty plan after a retraction",
        "a retracted message is sent when its tombstone has expired",
        instead(order, "retracted", lambda plan: plan),
        story(CANCEL, "retract"),
        "cancelled, yet sent|false alarm",
    ),
    Bug(
        "a majority is required",
        "the last of three nodes never fires",
        majority_required,
        story(stories.test_the_last_node_fires),
        "lost",
    ),
    Bug(
        "no stamping after the newest",
        "a renewal on a node whose clock is behind does not count",
        instead(SeriesOrder, "next_ms", lambda self, name, wall_ms: wall_ms),
        story(stories.test_a_renewal_counts_although_its_node_is_behind),
        "out of order|lost",
    ),
    Bug(
        "stamped when fired",
        "each node makes another record of one message",
        stamped_when_stored("planned: "),
        story(stories.test_a_message_is_one_record_on_all_nodes_within_two_seconds, (0, 0, 0)),
        "twice|not for one TTL from its time",
    ),
    Bug(
        "no check of alarms",
        "the alarm of a node that was cut off rings everywhere",
        instead(FalseAlarms, "is_false", lambda self, record, wall_ms: False),
        story(CUT_OFF, False),
        "a false alarm spreads",
    ),
    Bug(
        "gaps are never forgotten",
        "after one missed report, no alarm can be proved false",
        instead(
            order,
            "continuity",
            lambda old, planned: (old.since, max(old.gap, planned - old.planned)) if old else (planned, 0),
        ),
        story(CUT_OFF, True),
        "a false alarm spreads",
    ),
    Bug(
        "every older alarm is false",
        "the next report withdraws a true alarm",
        instead(order, "disproves", lambda newer, planned, due_at: planned < newer.planned),
        TRUE_ALARM,
        "a true alarm is retracted",
    ),
    Bug(
        "no gap in the proof",
        "slow reports elsewhere withdraw the true alarm of a shorter plan",
        proof_without(gap=0),
        TRUE_ALARM,
        "a true alarm is retracted",
    ),
    Bug(
        "plans live a day",
        "frequent renewals fill the store",
        instead(Lifetimes, "first_ms", property(lambda self: self.ttl_ms)),
        story(stories.test_renewed_plans_do_not_pile_up),
        "plans pile up",
    ),
)
