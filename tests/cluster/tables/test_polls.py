"""How a poll floods the cluster, and when a node answers it."""

import pytest

from cluster.protocol.engine_io import Now, Send
from cluster.protocol.table_messages import KeyVersion, RegistryAnswer, RegistryEntry, RegistryPoll
from cluster.registry.table import PAUSES_EVERYTHING, RegistryTable
from cluster.tables.polls import Polls

ME, A, B, FAR = (bytes([number]) * 16 for number in range(4))
NOW = Now(0, 0)


def receivers(effects, kind):
    return [each.peer for each in effects if isinstance(each, Send) and isinstance(each.message, kind)]


@pytest.mark.parametrize(
    ("origin", "number", "onward"),
    [(FAR, 1, []), (FAR, 2, [B]), (A, 1, [B]), (ME, 1, [])],
    ids=["again", "another number", "another origin", "our own, forgotten"],
)
def test_a_poll_is_passed_on_once_and_never_by_its_origin(origin, number, onward):
    polls = Polls(ME, RegistryTable(), [A, B])
    assert receivers(polls.asked(A, RegistryPoll(FAR, 1, []), NOW), RegistryPoll) == [B]
    assert receivers(polls.asked(A, RegistryPoll(origin, number, []), NOW), RegistryPoll) == onward


@pytest.mark.parametrize(
    ("wanted", "is_answered"),
    [
        (KeyVersion("check/a", 4), True),
        (KeyVersion("check/a", 5), True),
        (KeyVersion("check/a", 6), False),
        (KeyVersion("check/b", 0), False),
        (PAUSES_EVERYTHING, True),
    ],
)
def test_a_node_answers_only_if_it_holds_the_version_or_a_later_one(wanted, is_answered):
    polls = Polls(ME, RegistryTable([RegistryEntry("check/a", 5, b"{}")]), [A])
    effects = polls.asked(A, RegistryPoll(FAR, 1, [wanted]), NOW)
    assert receivers(effects, RegistryAnswer) == ([A] if is_answered else [])
