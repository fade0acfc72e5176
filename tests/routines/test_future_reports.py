"""A check whose last report lies in the future, on a node that restarts within the period."""

import shutil

import pytest

from node.apps.alerts.checks.future_reports import Wait
from node.apps.alerts.saved_waits import read_waits
from storage.data_dir import WAITS_NAME
from tests.processes import ROOT
from tests.routines.site import routine

DAY_S = 86_400


async def report(machine, period):
    answer = await machine.ask("PUT", f"/v1/series/backup?in={period}&back=back", "missing")
    assert answer.status in (200, 201), answer


async def state(machine):
    (check,) = (await machine.ask("GET", "/v1/status")).json()["checks"]
    return check["state"]


@routine
async def test_restarts_do_not_put_off_the_alarm(site):
    pi = await site.start("pi")
    await pi.stop()
    pi.ahead_s = 30 * DAY_S
    await pi.start()
    await report(pi, "5m")
    pi.ahead_s = 0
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
    await report(pi, "1d")
    for behind_s in (30 * DAY_S, 3_600):
        await pi.stop()
        pi.ahead_s = -behind_s
        await pi.start()
        await site.wait(70)
        assert await state(pi) == "up"


def test_the_first_format_opens(tmp_path):
    shutil.copy(ROOT / "tests/releases/data/future-reports-v1.txt", tmp_path / WAITS_NAME)
    assert read_waits(tmp_path) == {"jobs/tür": Wait(planned=9, ms=7)}


@pytest.mark.parametrize("content", [b"", b"\xff", b'{"version":2,"waits":{}}'])
def test_a_damaged_file_counts_as_no_wait(tmp_path, content):
    (tmp_path / WAITS_NAME).write_bytes(content)
    assert read_waits(tmp_path) == {}
