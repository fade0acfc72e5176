"""A node without a data directory whose store would outgrow its memory."""

import msgspec
import pytest

from dayfly.cli.doctor.contents import content_findings
from dayfly.cli.doctor.node_state import NodeState
from node.apps.alerts.members.alarm_parts import MACHINES
from node.apps.alerts.notify.rule import Rule
from node.replication.capacity import CAPPED_FIX
from storage import has_room_for_alarm
from tests.routines.site import routine

TEXT = "x" * 60_000
FULL = "pi refuses posts: its store is full (it needs more memory, or --data-dir)"
ENDS = "pi no longer reports trouble with its store"
SHORT = "pi may run out of memory"


async def flood(pi, count=150):
    """Return how many posts are taken before the first refusal."""
    for taken in range(count):
        answer = await pi.ask("POST", "/v1/records", {"raw": TEXT})
        if answer.status != 201:
            assert (answer.status, answer.json()["code"]) == (507, "store-full")
            assert "because the node is short of memory" in answer.json()["detail"]
            return taken
    return count


async def start(site):
    site.memory.set_limit(256)
    site.memory.set_used(100)
    return await site.start("pi", data_dir=None, down_after="off", ttl="10m")


@routine
async def test_the_present_size_is_the_limit_until_memory_is_free_again(site):
    pi = await start(site)
    site.memory.set_used(225)
    taken = await flood(pi)
    assert 0 < taken < 10
    await site.hears(FULL, SHORT)
    assert CAPPED_FIX in [each["fix"] for each in (await pi.ask("GET", "/v1/status")).json()["warnings"]]
    state = msgspec.convert((await pi.ask("GET", "/v1/node")).json(), NodeState)
    assert next(content_findings(state)).fix == CAPPED_FIX
    assert has_room_for_alarm(pi.node.store, MACHINES, 1_000_000)
    await site.skip(minutes=11)
    await site.hears(ENDS)
    assert 0 < await flood(pi) <= taken  # The log of the messages has taken some of the room.
    site.memory.set_used(209)
    await site.hears(FULL)
    assert await flood(pi) == 0
    site.memory.set_used(208)
    await site.hears(ENDS)
    assert await flood(pi, 20) == 20


@routine
async def test_a_peak_beside_a_quiet_store_refuses_nothing(site):
    pi = await start(site)
    site.memory.set_used(250)
    await site.wait(30)
    assert await flood(pi, 2) == 2
    site.memory.set_used(100)


@pytest.mark.parametrize(
    ("total", "used", "available", "is_refused"),
    [
        pytest.param(218, 143, 26, True, id="it fills a board"),
        pytest.param(218, 122, 47, False, id="the manual's recipe for 256 MB"),
        pytest.param(1000, 100, 10, False, id="a small node on a NAS"),
    ],
)
@routine
async def test_other_programs_count_only_beside_a_large_node(site, total, used, available, is_refused):
    site.memory.set_machine(total, used, available)
    pi = await site.start("pi", data_dir=None, down_after="off")
    assert (await flood(pi, 20) < 20) is is_refused
    await site.hears(*([FULL, SHORT] if is_refused else []))


@routine
async def test_a_node_with_a_data_directory_gets_no_such_limit(site):
    site.memory.set_limit(256)
    site.memory.set_used(250)
    assert await flood(await site.start("pi"), 20) == 20
    await site.hears(SHORT)


@pytest.mark.parametrize(
    ("first", "same", "further"),
    [(225, 230, 240), pytest.param(246, 248, 252, id="after a crowd has left little")],
)
@routine
async def test_the_limit_sinks_only_if_the_next_records_take_further_memory(site, first, same, further):
    """Large texts do not fit into what small records have freed."""
    pi = await start(site)
    assert await flood(pi, 100) == 100
    site.memory.set_used(first)
    limit = 100 + await flood(pi)
    await site.hears(FULL, SHORT)
    for used, least, most in ((same, limit - 2, limit), (further, 1, 20)):
        await site.skip(minutes=11)
        await site.hears(ENDS)
        site.memory.set_used(used)
        assert least <= await flood(pi) <= most
        await site.hears(FULL)


@pytest.mark.parametrize(
    ("is_cgroup", "used", "is_refused"),
    [(True, 193, True), pytest.param(True, 170, False, id="the manual's recipe"), (False, 193, False)],
)
@routine
async def test_a_cgroup_keeps_room_for_apprise_while_a_destination_needs_it(
    site, is_cgroup, used, is_refused
):
    if is_cgroup:
        site.memory.set_limit(256)
        site.memory.set_used(used)
    else:
        site.memory.set_machine(256, used, 50)
    pi = await site.start("pi", data_dir=None, down_after="off")
    assert await flood(pi, 20) == 20
    rule = Rule("mail", "mailto://127.0.0.1:1?from=pi@example.org", pi.node.wall_ms(), prefixes=("never/",))
    registry = pi.node.cluster.registry
    registry.write([registry.table.edit("rule/mail", rule, pi.node.wall_ms())])
    assert (await flood(pi, 40) < 40) is is_refused
    assert (await pi.ask("DELETE", "/v1/notify/mail")).status == 200
    await site.wait(10)
    assert await flood(pi, 20) == 20
    await site.hears(*([SHORT] if used > 192 else []))
