"""This release shares a cluster with 0.3.0, whose checks have no runs, or 0.4.0, which has no senders."""

import shutil
import signal
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from cluster.registry.table import RegistryTable
from dayfly.client import Client, NodeRefused
from node.data.saved_registry import SavedRegistry
from tests.processes import cluster, wait_until
from tests.releases.queries import checks, texts
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy


def test_it_erases_nothing_and_does_not_ring_falsely(tmp_path):
    with cluster() as c:
        new = c.add("--name", "new")
        c.code = unpack(tmp_path, "0.4.0.dev0")
        old = c.add("--name", "old")
        c.wait_linked()
        at_new, at_old = Client(new.url), Client(old.url)

        with pytest.raises(NodeRefused, match="earlier release"):
            at_old.define("jobs/a", "1h")
        assert checks(old) == {}

        # The older node follows a schedule that is changed without a report, in both directions.
        at_new.expect("due/longer", "10s")
        at_new.define("due/longer", "1h")
        at_new.expect("due/shorter", "1h")
        at_new.define("due/shorter", "11s", "shorter")

        options = {"failures": 2, "keep_output": True}
        at_new.expect("jobs/a", "1h", run_time=7, **options)
        at_new.report("jobs/a", failure="the cause", exit_code=3)
        wait_until(lambda: len(checks(old).get("jobs/a", {}).get("results", ())) == 2, "the old has both")
        assert (
            "without --failures and --keep-output"
            in at_old.expect("jobs/a", "2h", run_time=8, **options).warning
        )
        at_old.report("jobs/a", run_time=9)
        wait_until(lambda: len(at_new.check("jobs/a").runs) == 4, "the new has all runs")
        check = at_new.check("jobs/a")
        assert [run.run_time_ms for run in check.runs] == [7000, None, None, None]
        assert check.failures == 2
        assert check.output == "the cause"

        at_old.retract(check.output_id)
        wait_until(lambda: not at_new.check("jobs/a").output, "the output is erased")

        wait_until(lambda: time.time() * 1000 > at_new.check("due/shorter").due_at + 2000, "both were due")
        wait_until(lambda: texts(old, "due/") == texts(new, "due/") == ["shorter"], "one alarm has rung")
        assert len(checks(old)["due/longer"]["results"]) == 1
        assert at_new.pause("*", "1h").unconfirmed == ["old"]


def saved_report(data_dir):
    """Return the entry that a running node has saved. Reading may repair the files, so it reads a copy."""
    with TemporaryDirectory() as copy:
        for path in data_dir.glob("registry*"):
            with suppress(FileNotFoundError):
                shutil.copy(path, copy)
        return RegistryTable(SavedRegistry(Path(copy)).read()).get("report/jobs/a")


def test_a_node_without_senders_neither_loses_nor_doubles_runs(tmp_path):
    with cluster() as c:
        new = c.add("--name", "new", "--data-dir", str(tmp_path / "new"))
        c.code = unpack(tmp_path / "code", "0.5.0.dev0")
        old = c.add("--name", "old", "--data-dir", str(tmp_path / "old"))
        c.wait_linked()
        clients = Client(new.url), Client(old.url)

        def have_runs(count):
            return all(len(client.check("jobs/a").runs) == count for client in clients)

        def old_has_the_union():
            # A node saves a peer's report only with its next other change.
            clients[1].define("jobs/other", "1h", f"{time.monotonic()}")
            entry = saved_report(tmp_path / "old")
            return entry is not None and b"senders" in entry.value and b",5000," in entry.value

        clients[0].define("jobs/a", "1h")
        wait_until(lambda: checks(old), "the old has the check")
        for number in range(6):
            taker, other = clients[number % 2], clients[1 - number % 2]
            taker.expect("jobs/a", "1h", run_id=f"{number}", run_time=number)
            wait_until(partial(have_runs, number + 1), "both have the run")
            other.report("jobs/a", run_id=f"{number}", run_time=number)
        wait_until(old_has_the_union, "the registries are compared", 120)
        for client in clients:
            assert [run.run_time_ms for run in client.check("jobs/a").runs] == list(range(0, 6000, 1000))
        assert [bool(run.host) for run in clients[0].check("jobs/a").runs] == [True, False] * 3
        union = saved_report(tmp_path / "old")
        for node in (new, old):
            node.signal(signal.SIGTERM)
            assert node.process.wait(60) == 0
        assert saved_report(tmp_path / "new") == saved_report(tmp_path / "old") == union
