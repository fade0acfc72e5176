"""A check whose last report lies in the future, on a node that restarts within the period."""

import shutil

import pytest

from node.apps.alerts.checks.future_reports import Wait
from node.apps.alerts.saved_waits import read_waits
from storage.data_dir import WAITS_NAME
from tests.processes import ROOT
from tests.routines.site import routine

DAY_S = 86_400


async def report(machine, schedule):
    answer = await machine.ask("PUT", f"/v1/series/backup?{schedule}&back=back", "missing")
    assert answer.status in (200, 201), answer


async def state(machine):
    (check,) = (await machine.ask("GET", "/v1/status")).json()["checks"]
    return check["state"]


async def report_ahead(site, schedule):
    pi = await site.start("pi")
    await pi.stop()
    pi.ahead_s = 30 * DAY_S
    await pi.start()
    await report(pi, schedule)
    pi.ahead_s = 0
    return pi


@routine
async def test_restarts_do_not_put_off_the_alarm(site):
    pi = await report_ahead(site, "in=5m")
    for _ in range(2):
        await pi.restart()
        await site.wait(120)
        assert await state(pi) == "up"
    await pi.restart()
    await site.wait(120)
    assert await state(pi) == "late"
    await site.hears("missing")
    await pi.restart()
    await site.hears()
    assert read_waits(pi.data_dir) == {}


@routine
async def test_the_time_between_two_boots_behind_does_not_count(site):
    pi = await site.start("pi")
    await report(pi, "in=1d")
    for behind_s in (30 * DAY_S, 3_600):
        await pi.stop()
        pi.ahead_s = -behind_s
        await pi.start()
        await site.wait(70)
        assert await state(pi) == "up"


@routine
async def test_restarts_do_not_put_off_the_alarm_of_a_cron_schedule(site):
    pi = await report_ahead(site, "cron=*/2+*+*+*+*&grace=3m")
    for _ in range(5):
        await pi.restart()
        await site.wait(130)
    await site.hears("missing")


@routine
async def test_one_match_of_a_wrong_clock_in_the_saved_time_is_no_missed_run(site):
    pi = await site.start("pi")
    hour = (int(site.time_s) // 3_600 + 12) % 24
    await report(pi, f"cron=0+{hour}+*+*+*&grace=1m")
    boot_s = (site.time_s // DAY_S - 30) * DAY_S + hour * 3_600 + 150
    for _ in range(2):
        await pi.stop()
        pi.ahead_s = boot_s - site.time_s
        await pi.start()
        await site.wait(240)
        assert await state(pi) == "up"


def test_the_first_format_opens(tmp_path):
    shutil.copy(ROOT / "tests/releases/data/future-reports-v1.txt", tmp_path / WAITS_NAME)
    assert read_waits(tmp_path) == {"jobs/tür": Wait(planned=9, ms=7)}


@pytest.mark.parametrize(
    "content",
    [b"", b"\xff", *(b'{"version":1,"waits":{"a":{"planned":9,"ms":%d}}}' % ms for ms in (-1, 10**30))],
)
def test_a_damaged_file_counts_as_no_wait(tmp_path, content):
    (tmp_path / WAITS_NAME).write_bytes(content)
    assert read_waits(tmp_path) == {}
