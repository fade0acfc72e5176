"""What the commands say about the runs of a check, and how they state one without a report."""

import subprocess
import sys
from contextlib import nullcontext
from datetime import datetime

import pytest
from click.testing import CliRunner
from rich.cells import cell_len

from dayfly import Client, NodeRefused, NodeUnreachable
from dayfly.cli import status as status_command
from dayfly.cli.main import cli
from dayfly.cli.series import retrying
from dayfly.cli.series.detail import print_check
from node.inputs.names import UNSAFE
from node.schema.results import Run
from node.schema.status import CheckDetail, LatePeriod, OpenRun
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.processes import ROOT

heavy = pytest.mark.heavy

SUCCEEDING = ("--", sys.executable, "-c", "import time; time.sleep(0.1); print('ran')")
FAILING = ("--", sys.executable, "-c", "print('3 checksum errors on sdb'); exit(2)")


@pytest.fixture
def status(node, monkeypatch):
    """Run `dayfly status` as on a terminal of 80 columns."""
    monkeypatch.setattr(status_command, "wants_json", bool)
    return lambda *words: CliRunner().invoke(
        cli, ["status", *words, "--node", node.url], env={"COLUMNS": "80"}
    )


def test_status_of_a_name_says_why_it_failed_and_when_it_last_succeeded(client, status):
    options = {"within": "8d", "keep_output": True}
    client.expect("one/scrub", run_time=7440, **options)
    output = "\x1b[2J" + "漢" * 60 + "\n3 checksum errors on sdb"
    client.expect("one/scrub", failure=output, exit_code=2, run_time=12, **options)
    shown = status("one/scrub")
    lines = shown.stdout.splitlines()
    assert shown.exit_code == 1
    assert lines[0].startswith("one/scrub has failed")
    assert "  3 checksum errors on sdb" in lines
    assert next(line for line in lines if line.startswith("last success")).endswith("took 2h4m")
    assert lines[-2].endswith("12.0s  failed: exit code 2")
    assert [line for line in lines if cell_len(line) > 80 or UNSAFE.search(line)] == []


def test_a_failure_without_its_output_names_the_option(client, status):
    client.expect("lost/job", "1h", failures=3, failure="broke", exit_code=7)
    shown = status("lost/job")
    assert shown.exit_code == 0
    assert shown.stdout.startswith("lost/job is up: failed 1 of 3 times\n")
    assert "exit code 7" in shown.stdout
    assert "  dayfly expect lost/job --define --within 1h --failures 3 --keep-output\n" in shown.stdout


def test_status_of_a_name_shows_hosts_late_periods_and_open_runs(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    noon_ms, day_ms = round(datetime(2027, 1, 4, 12).timestamp() * 1000), 86_400_000
    now_ms = noon_ms + 4 * day_ms
    check = CheckDetail(
        "a/b",
        "up",
        now_ms,
        now_ms + day_ms,
        runs=[Run(noon_ms, "ok", host="web"), Run(now_ms, "ok", token="router")],
        late_periods=[LatePeriod(noon_ms + day_ms, now_ms)],
        open_runs=[OpenRun(now_ms - 3_600_000, "web")],
    )
    print_check(check, now_ms)
    assert capsys.readouterr().out.splitlines()[-6:] == [
        "started       Fri 08 Jan 11:00:00 (1h ago) on web, and has not ended",
        "",
        "run ended            from          took  result",
        "Fri 08 Jan 12:00:00  token router  -     ok",
        "late from Tue 05 Jan 12:00:00 to Fri 08 Jan 12:00:00 (3d)",
        "Mon 04 Jan 12:00:00  web           -     ok",
    ]


def test_a_prefix_is_judged_alone_and_keeps_its_schedules_at_80_columns(client, status):
    client.define("fine/a-job-with-a-long-name", cron="30 2 * * *", tz="America/Argentina/Buenos_Aires")
    client.expect("fine2/bad", "26h", failure="the disk is gone " * 9)
    fine = status("fine/")
    assert fine.exit_code == 0
    assert fine.stdout.splitlines()[-1].endswith("up     never     daily at 02:30  has not run yet")
    assert "has not run yet" in status("fine/a-job-with-a-long-name").stdout
    bad = status("fine2/")
    assert bad.exit_code == 1
    assert bad.stdout.splitlines()[-2].endswith("every 26 h")
    assert bad.stdout.splitlines()[-1].startswith("  the disk is gone")


@pytest.mark.parametrize("name", ["none", "none/", "/", "", "some"])
@pytest.mark.parametrize("option", [(), ("--json",), ("--as-commands",)])
def test_an_unknown_name_or_an_empty_prefix_is_never_fine(client, status, name, option):
    client.define("some/job", "1h")
    shown = status(name, *option)
    assert shown.exit_code in (1, 2)
    assert shown.stdout == ""


@heavy
def test_a_defined_check_takes_reports_that_leave_it_alone(run, client):
    define = ("expect", "def/poll", "--define", "--within", "15m", "--failures", "2", "--keep-output")
    assert run(*define).lines[0]["result"] == "created"
    assert client.check("def/poll").runs == []
    quiet = run("expect", "def/poll", *SUCCEEDING)
    assert quiet.code == 0
    assert quiet.err == ""
    assert run("expect", "def/poll", *FAILING).code == 2
    assert list(client.history("def/poll")) == []
    assert run("expect", "def/poll", "--", "sh", "-c", "echo bye; kill $$").code == 143
    assert run(*define).lines[0]["result"] == "unchanged"
    check = client.check("def/poll")
    assert check.state == "failed"
    assert [each.exit_code or each.signal for each in check.runs] == ["", 2, "TERM"]
    assert check.last_success.run_time_ms >= 100
    assert check.output == "bye"


@heavy
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (("--within", "2h", "--failures", "0"), "from 1 to 30"),
        (("--within", "2h", "--define"), "--define reports nothing"),
        (("--keep-output",), "needs --within or --cron"),
    ],
)
def test_after_a_mistake_the_command_runs_and_the_check_stays(run, client, words, reason):
    client.define("odd/job", "1h")
    before = client.check("odd/job")
    done = run("expect", "odd/job", *words, *SUCCEEDING)
    assert done.code == 2
    assert done.out == "ran\n"
    assert reason in done.err
    assert client.check("odd/job") == before


@heavy
def test_a_report_to_an_unknown_check_is_no_success_and_loses_no_failure(run, client):
    assert run("expect", "typo/job", *SUCCEEDING).code == 1
    assert run("expect", "typo/job", *FAILING).code == 2
    assert "3 checksum errors" in client.newest("typo/job").raw


@heavy
def test_the_printed_commands_state_the_same_checks(run, client):
    attributes = {"title": "--", "priority": "high", "tags": "a,b", "click": "https://example.org/?a=1&b"}
    client.define("-x/it's $(true) `false` *", "26h", remind="off", values=True)
    client.define("-x/text", "90 min", "-n\n\x1b[2J\u202e 100% \\n '; exit 9 #\n", remind="4h", failures=3)
    client.define(
        "-x/cron", cron="30 2 * * 1-5", tz="Asia/Tokyo", grace="3h", attributes=attributes, ttl="1h"
    )
    client.expect("-x/path", "1h", "/bin/sh has not run", keep_output=True)
    script = run("status", "--as-commands", "--", "-x/").out
    assert not UNSAFE.search(script.replace("\n", ""))
    words = subprocess.check_output(["sh", "-ec", f"dayfly() {{ printf '%s\\0' \"$@\" END; }}\n{script}"])
    lines = words.decode().split("\0END\0")[:-1]
    assert [run(*line.split("\0")).lines[0]["result"] for line in lines] == ["unchanged"] * 4


@heavy
def test_a_report_outlives_a_restart_of_its_node():
    with lone_node() as node:
        node.kill()
        command = [*COMMAND, "expect", "a/job", "--within", "1h", "--node", node.url, *FAILING]
        with subprocess.Popen(command, cwd=ROOT, env=ENVIRONMENT, stderr=subprocess.PIPE, text=True) as job:
            assert "trying again for 30 s" in job.stderr.readline()
            node.start()
            assert "a node has taken the report" in job.stderr.read()
        assert job.returncode == 2
        assert len(Client(node.url).check("a/job").runs) == 1


@pytest.mark.parametrize(
    ("errors", "is_taken"),
    [
        ([NodeUnreachable(), NodeRefused(401, "unauthorized"), NodeRefused(502)], True),
        ([NodeRefused(401, "unauthorized")], False),
        ([NodeUnreachable(), NodeRefused(404, "not-found")], False),
    ],
)
def test_only_what_a_restart_explains_is_tried_again(monkeypatch, errors, is_taken):
    monkeypatch.setattr(retrying, "_PAUSE_S", 0)

    def send():
        if errors:
            raise errors.pop(0)

    with nullcontext() if is_taken else pytest.raises(NodeRefused):
        retrying.with_retries(send, print)
    assert errors == []
