"""How a change of the graph moves the next dial of an address."""

from random import Random

import pytest

from cluster.membership.candidates import BACKOFF_S_MAX, Candidates
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import Member

ME, OTHER = (bytes([number]) * 16 for number in range(2))


@pytest.mark.parametrize(
    ("was_reached", "is_reached", "state", "next_s"),
    [
        (True, True, {}, 600),
        (True, False, {}, 100 + BACKOFF_S_MAX),
        (True, False, {"next_s": 110}, 110),
        (True, False, {"futile_dials": 3}, 600),
        (False, True, {}, 100),
        (False, True, {"refused": True}, 600),
    ],
    ids=["still relayed", "cut off", "cut off and due soon", "hidden", "back", "back but refusing"],
)
def test_a_long_backoff_ends_early_if_its_node_is_cut_off_or_back(was_reached, is_reached, state, next_s):
    candidates = Candidates(ME, (), (), Random(1))
    candidates.add_members([Member(OTHER, "10.0.0.1:7946")], Now(0, 0))
    (candidate,) = candidates.passive
    candidates.graph_changed([OTHER] * was_reached, (), Now(0, 0))
    for name, value in ({"attempts": 10, "next_s": 600} | state).items():
        setattr(candidate, name, value)
    candidates.graph_changed([OTHER] * is_reached, (), Now(100, 0))
    assert candidates.deadline_s == next_s
