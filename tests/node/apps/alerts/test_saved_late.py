"""The file that keeps what late recipients lack."""

import shutil
from types import SimpleNamespace

import pytest
import trio
from structlog.testing import capture_logs

from cluster.protocol.engine_io import Now
from node.apps.alerts.notify.backlog import Item, Rank, SeriesKey
from node.apps.alerts.notify.current_states import StateChange
from node.apps.alerts.notify.late_recipients import LateRecipients
from node.apps.alerts.saved_late import SavedLate, read_debts
from node.delivery.failure import Failure, Recipients
from storage.data_dir import LATE_NAME
from tests.processes import ROOT
from validator import Record

SAMPLE = ROOT / "tests/releases/data/late-recipients-v1.txt"
NOW = Now(0.0, 1_800_000_000_000)
ALARM = Record.of("job~1", "a text of the store", "", NOW.wall_ms, "tags: failed\n")
CORRECTION = Record.of("nas~2", "nas is back", "", NOW.wall_ms, "tags: recovered\n")
LIVING = SimpleNamespace(
    is_outdated=lambda item: False, has_expired=lambda item, wall_ms: False, is_retracted=lambda item: False
)


def item_of(record, name, state):
    ms, series, change = record.time_stamp, SeriesKey(name, is_notice=True), StateChange(name, state)
    fields = ms, record.digest[:12], record.id, record.key, record, "others", series, Rank(ms, ms), 3
    return Item(*fields, change=change, is_correction=record is CORRECTION)


ITEMS = [item_of(ALARM, "job", "failed"), item_of(CORRECTION, "nas", "up")]


def owing():
    late = LateRecipients()
    recipients = Recipients(frozenset({"ann"}), frozenset({"bob"}))
    late.add(ITEMS, frozenset(), Failure("451", partial=True, recipients=recipients), "earlier-id", NOW)
    return late


async def save(folder):
    forwarder = SimpleNamespace(debts=lambda: {"mail": owing().debt()}, saved_debts={})
    saved = SavedLate(folder, forwarder)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(saved.keep)
        await saved.wait_until_saved()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_sample", [False, True])
async def test_the_next_run_retries_for_the_late_recipient_only(tmp_path, is_sample):
    if is_sample:
        shutil.copy(SAMPLE, tmp_path / LATE_NAME)
    else:
        await save(tmp_path)
    assert ALARM.raw not in (tmp_path / LATE_NAME).read_text()  # A retraction would leave it there.
    late = LateRecipients()
    late.restore(read_debts(tmp_path)["mail"])
    late.drop_overtaken({"job", "nas"}, "earlier-id", NOW.wall_ms)
    assert (late.recipients, late.missed) == ({"bob"}, "451")
    assert late.begin(LIVING, NOW) == ([ITEMS[0]._replace(notice=None), ITEMS[1]], {"ann"})


async def test_a_failing_disk_holds_up_no_alert_and_a_damaged_file_no_start(tmp_path):
    with capture_logs() as logs:
        await save(tmp_path / "missing")
        (tmp_path / LATE_NAME).write_text("{")
        assert read_debts(tmp_path) == {}
    assert [line["event"].split()[:2] for line in logs] == [["cannot", "save"], ["cannot", "read"]]
