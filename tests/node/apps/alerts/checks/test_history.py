"""The union of histories, their size, and the formats that are stored."""

from functools import reduce
from pathlib import Path
from random import Random

import msgspec
import pytest

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.quotas import CHECKS_MAX, QUOTAS
from cluster.registry.table import REPORT, RegistryTable, read_value
from node.apps.alerts.checks.entries import Report, StoredCheck
from node.apps.alerts.checks.history import History, StoredRun, joined, short_id
from node.apps.alerts.checks.outputs import Output
from node.apps.alerts.checks.reports import Reports
from node.apps.alerts.plans.plan import RunNote, StoredPlan
from validator.series import value_id

NOW_MS = 1_800_000_000_000
SAMPLES = Path(__file__).parents[4] / "releases/data/runs-v1.json"


def union(first, second):
    return joined(first, second, NOW_MS)


@pytest.mark.parametrize("seed", range(20))
def test_nodes_that_exchange_histories_end_with_that_of_all_runs(seed):
    rng = Random(seed)
    runs = [StoredRun(at, rng.choice((0, 1, 1, "TERM")), at, f"{at}") for at in range(1, 80)]
    senders = {run: rng.choice(("web", "db", "token router")) for run in runs}
    copies = [History()] * 4
    for run in runs:
        at = rng.randrange(4)
        copies[at] = union(copies[at], History([run]).with_senders(senders))
        first, second = rng.sample(copies, 2)
        assert union(first, second) == union(second, first)
        assert union(first, first) == first
    rng.shuffle(copies)
    result = reduce(union, copies)
    assert result.runs == runs[-30:]
    assert result.sender_by_run() == {run: senders[run] for run in (*result.runs, result.success)}
    assert result.success == [run for run in runs if not run.has_failed][-1]
    assert result.failed_since == next((run.at for run in runs if run.at > result.success.at), 0)


def test_a_success_from_a_clock_that_was_ahead_hides_no_later_failure():
    history = union(History([StoredRun(NOW_MS + 10**9, 0)]), History([StoredRun(NOW_MS, 1)]))
    assert history.success is None
    assert history.failed_since == NOW_MS


def test_a_full_history_fits_into_a_checks_part_of_the_share():
    table, name = RegistryTable(), "backups/web-server-17/nightly"
    reports = Reports(table)
    for number in range(31):
        at_ms = NOW_MS + number * 86_400_000
        id, series = value_id(name, "0123456789abcdef")
        note = RunNote(127 if number else 0, 3_599_000, short_id(f"{number}"), is_tolerated=False)
        plan = StoredPlan(
            name, at_ms, NOW_MS, 86_400_000, at_ms + 93_600_000, id, "x", f"series: {series}\n", True, note
        )
        plan = msgspec.structs.replace(plan, sender="web-server-17")
        entry = reports.with_newest(plan, read_value(table.get(f"{REPORT}/{name}"), Report))
        reports.merge(entry)
    assert len(reports.history(name).runs) == 30
    assert CHECKS_MAX * (len(entry.key) + len(entry.value)) <= QUOTAS[REPORT].bytes


def test_the_first_formats_are_read():
    samples = msgspec.json.decode(SAMPLES.read_bytes(), type=dict[str, msgspec.Raw])
    assert msgspec.json.decode(samples["plan"], type=StoredPlan).run == RunNote(
        "TERM", 250, "aB3-xY", is_tolerated=True
    )
    assert msgspec.json.decode(samples["check/a"], type=StoredCheck).options == (3, True)
    assert msgspec.json.decode(samples["output/a"], type=Output).text == "no disk"
    entry = RegistryEntry("report/a", 10, bytes(samples["report/a"]))
    history = Reports(RegistryTable([entry])).history("a")
    assert history.runs == [StoredRun(5, 0), StoredRun(9, "TERM", 250, "aB3-xY", tolerated=1)]
    assert not read_value(entry, Report).makes_failed


def test_the_second_format_has_senders_and_late_periods():
    samples = msgspec.json.decode(SAMPLES.with_stem("runs-v2").read_bytes(), type=dict[str, msgspec.Raw])
    assert msgspec.json.decode(samples["plan"], type=StoredPlan).sender == "web"
    assert msgspec.json.decode(samples["check/a"], type=StoredCheck).calendar_since == 2
    history = Reports(RegistryTable([RegistryEntry("report/a", 10, bytes(samples["report/a"]))])).history("a")
    assert history.sender_by_run() == {StoredRun(5, 0): "token router", history.failure: "web"}
    assert history.late == [(5, 7, 9)]


def test_past_the_share_a_history_loses_its_senders_before_its_runs(monkeypatch):
    monkeypatch.setitem(QUOTAS, REPORT, QUOTAS[REPORT]._replace(bytes=1_800))
    table = RegistryTable()
    reports = Reports(table)
    for at_ms in range(NOW_MS, NOW_MS + 40):
        plan = StoredPlan("a", at_ms, at_ms, 0, at_ms + 9, "a~1", "x", expects=True, sender=f"{at_ms:064}")
        reports.merge(reports.with_newest(plan, read_value(table.get("report/a"), Report)))
    assert len(reports.history("a").runs) == 30
    assert len(table.get("report/a").value) < 1_800
