"""Planted bugs in the report of posts that have expired unsent."""

from cluster.engine.unsent import Unsent
from tests.planted.bug import Bug
from tests.planted.of_plans import instead, story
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
        story(outages),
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
