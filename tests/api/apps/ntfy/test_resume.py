"""Continue after the last message that a client has seen, also on a node that has never held it."""

import pytest

from api.apps.ntfy.message_id import make_id
from api.apps.ntfy.resume import MARGIN_MS, ResumeIndex
from api.feeds.cursor import Position
from node.node import Node
from tests.api.apps.ntfy.arrivals import arrive
from tests.api.live import make_node


async def seen_after(node: Node, message_id: str, *, exact: bool = False) -> list[str]:
    """Return the ids of the messages that a client gets when it continues after a message."""
    position = await ResumeIndex(node).after(message_id, exact=exact)
    return [record.id[2:] for _, record in node.arrivals(position.after_seq, 1000) if record is not None]


async def test_the_last_seconds_are_repeated() -> None:
    """The client may have missed what another node received later. Older records are not repeated."""
    node = make_node()
    old, before, last, new = arrive(node, 300, 104, 100, 50)
    assert await seen_after(node, last) == [before, last, new]
    assert await seen_after(node, last, exact=True) == [new]
    assert old not in await seen_after(node, before)
    node.close()


async def test_a_late_record_is_not_missed() -> None:
    """A record that waited behind a broken link has an old time, but arrives after newer ones."""
    node = make_node()
    _, last, late = arrive(node, 300, 100, 250)
    for exact in (False, True):
        assert late in await seen_after(node, last, exact=exact)
    node.close()


@pytest.mark.parametrize("exact", [False, True])
async def test_the_node_need_not_hold_the_message(exact: bool) -> None:
    """The id contains the time, so any node can continue."""
    node = make_node()
    _, near, new = arrive(node, 300, 105, 50)
    elsewhere = make_id(node.wall_ms() - 100_000, 77)
    assert await seen_after(node, elsewhere, exact=exact) == [near, new]
    node.close()


async def test_an_id_from_another_server_means_everything() -> None:
    """Its letters are random, so their time is usually in the future."""
    node = make_node()
    ids = arrive(node, 300, 100)
    assert await seen_after(node, "zzzzzzzzzzzz") == ids
    node.close()


async def test_positions_stay_right_while_records_arrive() -> None:
    """A client always begins early enough, but never much too early."""
    node = make_node()
    places = ResumeIndex(node)
    for start in range(3600, 0, -600):
        arrive(node, *[start - i * 3 for i in range(200)])
        for age_s in (3500, start, start - 300):
            now_ms = node.wall_ms()
            position = await places.after(make_id(now_ms - age_s * 1000, 0), exact=False)
            arrived = [record for _, record in node.arrivals(0, 10_000) if record is not None]
            skipped = [now_ms - r.time_stamp for r in arrived[: position.after_seq]]
            assert all(age_ms > age_s * 1000 + MARGIN_MS - 100 for age_ms in skipped)
            rest = arrived[position.after_seq :]
            assert not rest or now_ms - rest[0].time_stamp < age_s * 1000 + MARGIN_MS + 3_100
    node.close()


async def test_the_latest_message_of_each_topic() -> None:
    """If there is none, only new messages follow."""
    node = make_node()
    arrive(node, 30, 20, 10)
    arrive(node, 40)  # late, so not the latest
    for topics in [("t",), ("t", "u")]:
        assert await ResumeIndex(node).latest(topics) == Position(2, picks=(3,), picks_until=4)
    assert await ResumeIndex(node).latest(("u",)) == Position(4)
    node.close()
