"""After a clock was ahead, a lone node's records get their true times, and keep their places."""

import secrets

import pytest
import trio

from node.admission import PostedRecord
from node.apps.alerts.checks.entries import StoredCheck
from tests.node.data.clocks import HOUR_MS, nodes, until
from tests.processes import free_port
from tests.sim.lasting.cluster import every
from validator.floors import NAME, floor_id
from validator.series import value_id

BY_VALUES = StoredCheck(every(3_600, values=True), "late", "back", {})


def value(name, text, ttl=None):
    id, series = value_id(name, secrets.token_hex(6))
    return PostedRecord(text, id, attributes={"series": series}, ttl=ttl)


def set_value(node, name, text, ttl=None):
    return node.submit_many([value(name, text, ttl)])[0].record


def texts(name, *both):
    return [newest and newest.raw for newest in (each.series.newest(name) for each in both)]


async def meet(start, node, record):
    """Start a peer, and wait until both have dealt with the copy of `record`."""
    peer = await start(join=node)
    await until(lambda: peer.get(record.id))
    await trio.sleep(1)
    return peer


def states(name, *both):
    return [each.checks.status(name, each.wall_ms()).state for each in both]


@pytest.mark.parametrize("fails", ["ahead", "corrected"])
async def test_a_value_that_is_stamped_again_does_not_end_a_later_failure(tmp_path, fails):
    async with nodes(tmp_path) as start:
        node = await start(2 * HOUR_MS)
        node.plans.report("job", BY_VALUES)
        await trio.sleep(0.05)
        old = set_value(node, "job", "21")
        await trio.sleep(0.05)
        if fails == "corrected":
            node.clock.offset_ms = 0
        node.plans.report("job", BY_VALUES, "job failed")
        node.clock.offset_ms = 0
        assert states("job", node, await meet(start, node, old)) == ["failed", "failed"]


async def test_a_new_value_ends_a_failure_from_a_clock_that_was_ahead_on_all_nodes(tmp_path):
    async with nodes(tmp_path) as start:
        node = await start(2 * HOUR_MS)
        node.plans.report("job", BY_VALUES, "job failed")
        other = set_value(node, "other", "1")
        node.clock.offset_ms = 0
        peer = await meet(start, node, other)
        set_value(peer, "job", "22")
        await until(lambda: states("job", node, peer) == ["up", "up"])


async def test_a_recovery_that_is_stamped_again_stays_before_a_later_failure(tmp_path):
    check = StoredCheck(every(3_600), "late", "back", {})
    async with nodes(tmp_path) as start:
        node = await start(2 * HOUR_MS)
        node.plans.report("job", check, "first failure")
        await trio.sleep(0.05)
        node.plans.report("job", check)
        recovery = node.series.newest("job")
        await trio.sleep(0.05)
        node.clock.offset_ms = 0
        node.plans.report("job", check, "second failure")
        peer = await meet(start, node, recovery)
        assert [each.series.newest("job").raw for each in (node, peer)] == ["second failure"] * 2


@pytest.mark.parametrize("where", ["here", "peer"])
async def test_a_value_that_is_stamped_again_does_not_replace_a_later_one(tmp_path, where):
    async with nodes(tmp_path) as start:
        address = f"127.0.0.1:{free_port()}"
        node = await start(2 * HOUR_MS, join=address)
        old = set_value(node, "door", "open")
        await trio.sleep(0.05)
        node.clock.offset_ms = 0
        node.clock_watch.check()
        if where == "here":
            set_value(node, "door", "shut")
        peer = await start(peer=address)
        if where == "peer":
            set_value(peer, "door", "shut")
        await until(lambda: peer.get(old.id) and len(node) == 2)
        assert [each.series.newest("door").raw for each in (node, peer)] == ["shut", "shut"]


async def test_all_values_of_a_clock_that_was_ahead_for_long_keep_their_order(tmp_path, mock_clock):
    mock_clock.rate = 1
    async with nodes(tmp_path) as start:
        node = await start(300_000)
        set_value(node, "level", "first")
        mock_clock.jump(600)
        last = set_value(node, "level", "last")
        node.clock.offset_ms = -600_000  # It was 15 minutes ahead of a peer that starts now.
        peer = await meet(start, node, last)
        assert node.series.newest("level").raw == peer.series.newest("level").raw == "last"


async def test_each_record_is_set_back_by_the_error_of_its_own_stamp(tmp_path):
    async with nodes(tmp_path) as start:
        node = await start(ttl="24h")
        began_ms = node.wall_ms()
        records = []
        for node.clock.offset_ms in (0, HOUR_MS, 4 * HOUR_MS):
            records.append(set_value(node, "level", str(len(records))))
            await trio.sleep(0.05)
        node.clock.offset_ms = 0
        peer = await start(join=node, ttl="24h")
        await until(lambda: len(peer) == 3)
        stamps = [peer.get(record.id).time_stamp for record in records]
        assert began_ms <= stamps[0] < stamps[1] < stamps[2] < began_ms + 5_000


async def test_values_that_follow_a_suspect_get_their_true_times_in_their_order(tmp_path):
    async with nodes(tmp_path) as start:
        node = await start(2 * HOUR_MS)
        set_value(node, "level", "wrong clock")
        node.clock.offset_ms = 0
        posted_ms = node.wall_ms()
        batch = [done.record for done in node.submit_many([value("level", str(n)) for n in range(20)])]
        assert texts("level", node) == ["19"]
        peer = await start(join=node)
        await until(lambda: len(peer) == 21)
        stamps = [peer.get(record.id).time_stamp for record in batch]
        assert stamps == sorted(set(stamps))
        assert posted_ms <= stamps[0] < stamps[-1] < posted_ms + 5_000
        set_value(peer, "level", "later")
        await until(lambda: texts("level", node, peer) == ["later", "later"])


@pytest.mark.parametrize("first", ["value", "plain"])
async def test_a_value_stays_after_an_earlier_one_that_is_no_suspect(tmp_path, first):
    async with nodes(tmp_path) as start:
        node = await start(2 * HOUR_MS)
        node.submit_many([value("door", "open") if first == "value" else PostedRecord("open", "door")])
        node.clock_watch.trust_stored()  # as a restart does
        set_value(node, "door", "ajar")
        other = set_value(node, "other", "1")
        node.clock.offset_ms = 0
        set_value(node, "door", "shut")
        await meet(start, node, other)
        assert [each.raw for page in node.series.history_slices("door") for each in page] == [
            "shut",
            "ajar",
            "open",
        ]


async def test_a_value_is_not_set_back_below_the_floor_that_it_was_posted_above(tmp_path, mock_clock):
    mock_clock.rate = 1
    async with nodes(tmp_path) as start:
        node = await start(300_000)
        node.retract(floor_id(NAME, "door"))
        last = set_value(node, "door", "shut")
        mock_clock.jump(600)
        node.clock.offset_ms = 0  # The floor is no longer ahead, and so stays.
        node.clock_watch.check()
        peer = await start(600_000, join=node)
        await until(lambda: peer.get(last.id) or node.get(last.id) is None)
        await trio.sleep(1)
        assert texts("door", node, peer) == ["shut", "shut"]


async def test_a_value_is_not_set_back_below_the_floor_of_the_one_that_it_has_outdated(tmp_path, mock_clock):
    mock_clock.rate = 1
    async with nodes(tmp_path) as start:
        node = await start(300_000)
        set_value(node, "light", "off")
        last = set_value(node, "light", "on", ttl="30m")
        mock_clock.jump(600)
        node.clock.offset_ms = 0
        peer = await start(600_000, join=node)
        await until(lambda: peer.get(last.id))
        await trio.sleep(1)
        assert texts("light", node, peer) == ["on", "on"]


async def test_the_retraction_of_a_peer_ends_a_value_that_was_really_posted_before_it(tmp_path):
    async with nodes(tmp_path) as start:
        address = f"127.0.0.1:{free_port()}"
        node = await start(2 * HOUR_MS, join=address)
        old = set_value(node, "door", "open")
        await trio.sleep(0.05)
        node.clock.offset_ms = 0
        node.clock_watch.check()
        peer = await start(peer=address)
        peer.retract(floor_id(NAME, "door"))
        await until(lambda: node.tombstone(old.id))
        assert texts("door", node, peer) == [None, None]


@pytest.mark.parametrize("peer_returns", [True, False])
async def test_a_value_from_a_wrong_clock_does_not_return_when_its_successor_expires(
    tmp_path, mock_clock, peer_returns
):
    mock_clock.rate = 1
    async with nodes(tmp_path) as start:
        node = await start(300_000)
        off = set_value(node, "light", "off")
        on = set_value(node, "light", "on", ttl="1m")
        node.clock.offset_ms = 0
        node.clock_watch.check()
        node.floors.check_clock(node.wall_ms())
        mock_clock.jump(120 if peer_returns else 400)
        if peer_returns:
            await start(120_000, join=node)
        await until(lambda: node.get(on.id) is None and texts("light", node) == [None])
        assert node.get(off.id)


@pytest.mark.parametrize(("ttl", "is_told"), [(None, True), ("10m", False)])
async def test_a_post_whose_true_life_is_over_is_dropped_and_reported(tmp_path, mock_clock, ttl, is_told):
    mock_clock.rate = 1
    async with nodes(tmp_path) as start:
        node = await start(2 * HOUR_MS)
        unsent, posted_ms = node.cluster.unsent, node.wall_ms() - 2 * HOUR_MS
        unsent._is_only_watched = lambda: False
        (old,) = node.submit_many([PostedRecord("old", "sale/1", ttl=ttl)])
        unsent.posted(old.record.time_stamp, old.record.time_stamp)
        mock_clock.jump(1_800)
        young = node.submit("sale/2", "young", None).record
        node.clock.offset_ms = 0
        node.clock_watch.check()
        mock_clock.jump(1_900)
        peer = await meet(lambda **join: start(3_700_000, **join), node, young)
        assert node.get("sale/1") is peer.get("sale/1") is None
        assert (abs(unsent.lost_ms - posted_ms) < 1_000) if is_told else not unsent.lost_ms
