"""A node of 37ad6a8f, which has checks but no runs, shares a cluster with this release."""

import time

import pytest

from node.client import Client, NodeRefused
from tests.processes import cluster, wait_until
from tests.releases.test_checks import checks, texts
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy


def test_it_erases_nothing_and_does_not_ring_falsely(tmp_path):
    with cluster() as c:
        new = c.add("--name", "new")
        c.code = unpack(tmp_path, "37ad6a8f")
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
