"""Which nodes must confirm a change."""

import pytest

from cluster.protocol.table_messages import NamedNode, TokenAnswer
from cluster.status import PeerView
from cluster.tables.confirmation import is_complete, summarise, with_named
from cluster.tables.polls import SAVED

AMBER, BIRCH, HOME = (bytes([number]) * 16 for number in range(3))
KNOWN = [PeerView(AMBER.hex(), "amber", "", "", "up"), PeerView(BIRCH.hex(), "birch", "", "", "up")]


@pytest.mark.parametrize(
    ("told", "stopped", "is_over", "unconfirmed"),
    [
        ({"linked": [NamedNode(AMBER, "amber"), NamedNode(HOME, "home")]}, [], False, ("home",)),
        ({"linked": [NamedNode(HOME, "home")]}, [HOME], True, ()),
        ({"lost": [NamedNode(HOME, "home")]}, [], True, ("home (lost by birch)",)),
        ({"lost": [NamedNode(HOME, "amber")]}, [], True, ()),
    ],
    ids=["running", "said goodbye", "lost", "restarted"],
)
def test_the_nodes_that_an_answer_names_must_confirm_too(told, stopped, is_over, unconfirmed):
    answers = {
        AMBER: TokenAnswer(AMBER, 1, AMBER, "amber", SAVED, 0),
        BIRCH: TokenAnswer(AMBER, 1, BIRCH, "birch", SAVED, 0, **told),
    }
    views = with_named(KNOWN, answers, stopped.__contains__)
    assert is_complete(answers, views) == is_over
    assert summarise(answers, views, cut_off=False, count=1).unconfirmed == unconfirmed
