"""Planted bugs in the report of posts that have expired unsent."""

from cluster.engine.unsent import Unsent
from tests.planted.bug import Bug, case
from tests.planted.of_plans import instead, story
from tests.sim.unsent import test_stories as stories
from tests.sim.unsent.seeds import Run


def outages():
    for seed in range(20):
        Run(seed).run()


def agreement_is_ignored(patch):
    compared = Unsent.compared
    patch.setattr(Unsent, "compared", lambda self, *times, agrees: compared(self, *times, agrees=False))


BUGS = (
    Bug(
        "silent-seconds-are-no-outage",
        "A post on a link that was already dead expires untold.",
        instead(Unsent, "link_down", lambda self: None),
        case(stories.test_a_post_on_a_link_that_was_already_dead_is_told_while_the_outage_lasts),
        "silent",
    ),
    Bug(
        "agreement-is-ignored",
        "A shop reports posts that have arrived.",
        agreement_is_ignored,
        story(outages),
        "false alarm",
    ),
)
