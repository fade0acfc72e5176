"""What machines go through in ordinary use: restarts, sleeps, a missing disk and a stranger's call."""

import shutil

import pytest

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from tests.routines.site import Machine, assert_each_has, routine

NEW_DISK = "pi is back, with a new disk"


async def pair(site, **second):
    """Start two machines. Each has a post that the other has confirmed."""
    machines = await site.start("nas"), await site.start("pi", **second)
    for machine in machines:
        assert (await machine.ask("PUT", f"/v1/records/{machine.name}?wait=all", "text")).status == 201
    await site.hears()
    return machines


@pytest.mark.alarm(silent="posts part damaged")
@routine
async def test_a_rolling_restart_is_silent(site):
    nas, pi = await pair(site)
    for restarted, other in ((nas, pi), (pi, nas)):
        await restarted.stop()
        await site.wait(20)
        assert (await other.ask("POST", "/v1/records", {"raw": "meanwhile"})).status == 201
        await restarted.start()
        await site.hears()
        await nas.shows()
        await pi.shows()


@pytest.mark.parametrize(
    ("down_after", "warnings"), [("5m", []), ("off", ["pi is the only watched machine that can send"])]
)
@routine
async def test_two_machines_with_one_name_count_as_two(site, down_after, warnings):
    first = await site.start("pi")
    await site.start("pi", data_dir=site.folder / "other", down_after=down_after)
    await site.hears()
    status = (await first.ask("GET", "/v1/status")).json()
    assert_each_has([each["found"] for each in status["warnings"]], warnings)


@pytest.mark.alarm(silent="clock posts")
@pytest.mark.parametrize("is_sleep", [True, False], ids=["sleep", "virtual machine"])
@routine
async def test_machines_that_resume_after_a_weekend_are_silent(site, monkeypatch, is_sleep):
    machines = await pair(site)
    for machine in machines if is_sleep else ():  # Only a sleep is known to the operating system.
        asleep_s = machine.node.clock_watch._suspended() + 3 * 86_400
        monkeypatch.setattr(machine.node.clock_watch, "_suspended", lambda asleep_s=asleep_s: asleep_s)
    await site.resume(days=3)
    for machine in machines:
        await machine.shows()


@pytest.mark.alarm(silent="posts")
@routine
async def test_a_laptop_that_is_away_for_a_weekend_is_silent(site):
    nas, laptop = await pair(site, down_after="off")
    await laptop.stop()
    await site.skip(days=3)
    await nas.shows()
    await laptop.start()
    await site.hears()
    await laptop.shows()


@pytest.mark.alarm(silent="disk damaged")
@routine
async def test_a_boot_without_the_disk_is_told_and_leaves_no_trouble(site):
    nas, pi = await pair(site)
    await pi.stop()
    disk = pi.data_dir.rename(site.folder / "unmounted")
    await pi.start()
    await site.skip(minutes=6)
    await site.hears(NEW_DISK)
    await nas.shows()
    await pi.stop()
    shutil.rmtree(pi.data_dir)
    disk.rename(pi.data_dir)
    await pi.start()
    await site.skip(minutes=6)
    await site.hears(NEW_DISK)
    await nas.shows()
    await pi.shows()


@pytest.mark.alarm(silent="clock token part")
@routine
async def test_an_unknown_caller_is_silent(site):
    nas, _ = await pair(site)
    (key := site.folder / "other.key").touch(0o600)
    key.write_text(ClusterKey(b"\1" * SECRET_BYTES).line)
    stranger = Machine(site, "stranger", {"key_file": key, "join": nas.peer})
    stranger.ahead_s = 7_200
    await stranger.start()
    assert (await nas.ask("GET", "/v1/records", token="tk_" + "a" * 29)).status == 401
    assert (await nas.ask("POST", "/v1/records", "{", content_type="application/json")).status == 400
    await site.hears()
    assert nas.node.cluster.status().totals["handshakes_refused_total"]
    await nas.shows()
    await stranger.stop()
