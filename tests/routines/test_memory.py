"""A node whose memory runs out, and nodes that only come near to that."""

import pytest
import trio

from dayfly.embedded.host import ThreadHost
from node.apps.files.files import Files
from node.process.memory import MIB
from tests.routines.site import Machine, routine

SHORT = "pi may run out of memory: it has used most of the 256 MiB that its container or cgroup has"
FILLED = "pi may run out of memory: it has used most of the 218 MiB that its machine has"
ENDS = "pi is no longer short of memory"


async def start_short(site):
    site.memory.set_limit(256)
    pi = await site.start("pi")
    site.memory.set_used(193)
    await site.wait(55)
    await pi.shows()
    await site.wait(45)
    await pi.shows(SHORT)
    await site.hears(SHORT)
    return pi


@pytest.mark.alarm(rings="warning-memory", ends="warning-memory")
@routine
async def test_short_memory_warns_until_a_higher_limit_leaves_enough(site):
    pi = await start_short(site)
    await pi.shows("; give it more memory, lower --record-memory, set --files off, or keep fewer records")
    assert pi.node.health.own[0].text.endswith("and then restart it")
    lines = (await pi.ask("GET", "/metrics")).body.splitlines()
    assert {float(line.split()[-1]) for line in lines if line.startswith(b"dayfly_running_out")} == {0}
    assert not any(b'what="memory"' in line for line in lines)
    site.memory.set_limit(260)
    await site.hears(ENDS)
    await pi.shows()


@pytest.mark.alarm(rings="warning-memory", ends="warning-memory")
@routine
async def test_a_restart_ends_the_warning_only_if_it_frees_memory(site):
    pi = await start_short(site)
    await pi.restart()
    await site.hears()
    await pi.shows(SHORT)
    await pi.stop()
    site.memory.set_used(190)
    await pi.start()
    await site.hears(ENDS)
    await pi.shows()


@pytest.mark.alarm(rings="warning-memory")
@routine
async def test_a_restart_gives_no_all_clear_while_the_files_are_still_to_be_loaded(site, monkeypatch):
    async def load_slowly(files, found):
        await trio.sleep(90)
        site.memory.set_used(193)

    pi = await start_short(site)
    await pi.stop()
    site.memory.set_used(100)
    monkeypatch.setattr(Files, "_keep", load_slowly)
    await pi.start()
    for _ in range(2):
        await site.hears()
        await pi.shows(SHORT)


@pytest.mark.alarm(rings="warning-memory")
@routine
async def test_a_node_that_hovers_rings_once(site):
    pi = await start_short(site)
    for mib in (180, 200):
        site.memory.set_used(mib)
        await site.hears()
        await pi.shows(SHORT)
    site.memory.set_used(175)
    await site.hears(ENDS)


@pytest.mark.alarm(silent="warning-memory")
@routine
async def test_short_peaks_do_not_add_up(site):
    pi = await site.start("pi")
    for mib in (1000, 900) * 3:
        site.memory.set_used(mib)
        await site.wait(50 if mib == 1000 else 10)
        await pi.shows()


@pytest.mark.alarm(rings="warning-memory", silent="warning-memory")
@pytest.mark.parametrize(("limit", "most"), [(128, 96), (2048, 1984)])
@routine
async def test_a_quarter_of_the_limit_or_64_mib_are_enough(site, limit, most):
    site.memory.set_used(most)
    site.memory.set_limit(limit)
    pi = await site.start("pi")
    await site.wait()
    await pi.shows()
    site.memory.set_used(most + 1)
    await site.hears(f"most of the {limit} MiB")


@pytest.mark.alarm(rings="warning-memory")
@routine
async def test_a_ulimit_is_compared_with_what_it_counts_although_another_limit_is_lower(site, monkeypatch):
    monkeypatch.setattr("node.process.memory.memory_rlimits", lambda: [("addresses", 2048 * MIB)])
    site.memory.set_used(100, addresses_mib=2000)
    pi = await site.start("pi", data_dir=None, down_after="off")
    await site.hears("2048 MiB that its process (ulimit) has; give it more memory, set --data-dir, ")
    assert pi.node.health.own[0].text.endswith("and then restart it")


@pytest.mark.alarm(silent="warning-memory")
@routine
async def test_a_node_inside_another_program_does_not_warn(site, monkeypatch):
    monkeypatch.setattr(Machine, "owns_process", ThreadHost.owns_process)
    site.memory.set_used(1020)
    pi = await site.start("pi")
    await site.wait()
    await pi.shows()


async def fill_board(site):
    """Linux reports 218 MiB on a board with 256, and the system holds 49 of them."""
    site.memory.set_machine(218, 60, 109)
    pi = await site.start("pi")
    site.memory.set_machine(218, 141, 28)
    await site.hears()
    site.memory.set_machine(218, 143, 26)
    await site.hears(FILLED)
    return pi


@pytest.mark.alarm(rings="warning-memory", ends="warning-memory")
@routine
async def test_a_node_that_fills_its_machine_warns_until_it_shrinks(site):
    pi = await fill_board(site)
    for used, available in [(137, 32), (143, 5), (143, 30)]:  # It hovers, and other programs come and go.
        site.memory.set_machine(218, used, available)
        await site.hears()
        await pi.shows(FILLED)
    site.memory.set_machine(218, 134, 5)
    await site.hears(ENDS)


@pytest.mark.alarm(rings="warning-memory", ends="warning-memory")
@routine
async def test_a_restart_on_a_filled_machine_ends_the_warning_only_if_the_node_is_smaller(site):
    pi = await fill_board(site)
    site.memory.set_machine(218, 143, 30)
    await pi.restart()
    await site.hears()
    await site.skip(minutes=30)
    await site.hears()
    await pi.shows(FILLED)
    await pi.stop()
    site.memory.set_machine(218, 122, 22)  # Another program hides at first that the node fits now.
    await pi.start()
    site.memory.set_machine(218, 122, 47)
    await site.hears(ENDS)


@pytest.mark.alarm(rings="warning-memory", ends="warning-memory")
@routine
async def test_programs_that_stay_for_half_an_hour_begin_the_warning_and_end_it_when_they_go(site):
    site.memory.set_machine(218, 122, 60)  # The node starts at boot, before the other services.
    await site.start("pi")
    await site.hears()
    site.memory.set_machine(218, 122, 22)
    await site.skip(minutes=15)
    await site.hears()
    await site.skip(minutes=15)
    await site.hears(FILLED)
    site.memory.set_machine(218, 122, 47)
    await site.hears(ENDS)


@pytest.mark.alarm(rings="warning-memory", silent="warning-memory")
@pytest.mark.parametrize(("later", "messages"), [(47, []), (22, [FILLED])])
@routine
async def test_a_node_that_starts_beside_another_program_waits_for_its_end(site, later, messages):
    site.memory.set_machine(218, 112, 32)
    await site.start("pi")
    await site.hears()
    site.memory.set_machine(218, 122, 22)  # The node grows back to the size of its last run.
    await site.skip(minutes=15)
    await site.hears()
    site.memory.set_machine(218, 122, later)
    await site.skip(minutes=15)
    await site.hears(*messages)


@pytest.mark.alarm(rings="warning-memory")
@routine
async def test_a_node_that_hovers_at_half_of_a_crowded_machine_rings_once(site):
    site.memory.set_machine(218, 60, 60)
    await site.start("pi")
    await site.skip(minutes=30)
    for used, messages in [(109, []), (110, [FILLED]), (108, []), (110, [])]:
        site.memory.set_machine(218, used, 120 - used)
        await site.hears(*messages)


@pytest.mark.alarm(silent="warning-memory")
@pytest.mark.parametrize(
    ("total", "used", "available"),
    [
        pytest.param(218, 122, [47], id="the manual's recipe for 256 MB"),
        pytest.param(218, 122, [47, 22, 2], id="a full board with a backup or ffmpeg"),
        pytest.param(1000, 100, [10], id="a small node on a NAS"),
        pytest.param(512, 340, [130, 60, 5], id="a container of Proxmox"),
    ],
)
@routine
async def test_short_visits_of_other_programs_begin_no_warning(site, total, used, available):
    site.memory.set_machine(total, used, available[0])
    pi = await site.start("pi")
    await site.skip(hours=1)
    for mib in available:
        site.memory.set_machine(total, used, mib)
        await site.wait(180)
        await pi.shows()
