"""`dayfly expect -- COMMAND` neither stops nor changes its job."""

import os
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

from node.inputs.run import host_of
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, ENVIRONMENT, dayfly
from tests.forked import Forked
from tests.processes import ROOT, wait_until

STEPS = ("sh", "-c", "for n in $(seq 50); do echo step $n; echo warning $n >&2; done; echo end; exit 7")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node with a disk. Without one, each report would get a warning."""
    with lone_node("--data-dir", str(tmp_path_factory.mktemp("wrapper") / "data")) as node:
        yield node


def expect(url, name):
    return ["expect", name, "--within", "1h", "--node", url, "--"]


def assert_runs(run, words, reason, **environment):
    """Assert that the job runs, that a success exits with 2, and that a failure keeps its exit code."""
    for code in (0, 7):
        done = run("expect", *words, "--", "sh", "-c", f"echo ran; exit {code}", **environment)
        assert (done.out, done.code) == ("ran\n", code or 2)
        assert reason in done.err


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("--within 1h", "NAME is missing"),
        ("--within", "requires an argument"),
        ("odd/json --within 1h --json", "--json"),
        ("odd/flag --keep-output=yes --within 1h --tz", "does not take a value"),
        ("odd/node --within 1h --node http://127.0.0.1:port", "127.0.0.1:port"),
        ("odd/token --within 1h --token file:missing.token", "missing.token"),
    ],
)
def test_the_job_runs_whatever_is_wrong_with_the_line(run, words, reason):
    assert_runs(run, words.split(), reason)


def test_the_job_runs_although_others_may_read_the_logins(tmp_path, node):
    logins = tmp_path / "dayfly/logins.json"
    logins.parent.mkdir()
    logins.write_text(f'{{"version": 1, "logins": [{{"url": "{node.url}", "token": "x"}}]}}')
    logins.chmod(0o644)
    assert_runs(dayfly, ["odd/login", "--within", "1h"], "logins.json", XDG_STATE_HOME=str(tmp_path))


@pytest.mark.heavy
def test_the_job_runs_although_the_certificates_are_unreadable(tmp_path, node):
    (tmp_path / "ca.pem").touch(0)
    unprivileged = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.getuid() == 0 else []
    line = [*unprivileged, *COMMAND, *expect(node.url.replace("http:", "https:"), "odd/ca"), "echo", "ran"]
    env = ENVIRONMENT | {"DAYFLY_CA": str(tmp_path / "ca.pem")}
    done = subprocess.run(line, env=env, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == ("ran\n", 2)
    assert "Permission denied" in done.stderr


@pytest.mark.parametrize(
    ("words", "code"),
    [("a/b --witin 1h", 2), ("--help", 0), ("--define --within 1h", 0), ("--define --within 1h --tz", 2)],
)
def test_an_unknown_option_and_a_definition_run_nothing(run, tmp_path, words, code):
    assert run("expect", *words.split(), "--", "touch", "made", cwd=tmp_path).code == code
    assert not (tmp_path / "made").exists()


@pytest.mark.heavy
@pytest.mark.parametrize("locale", [{}, {"LC_CTYPE": "POSIX"}, {"LC_CTYPE": "C.UTF-8"}])
def test_the_job_gets_the_callers_environment(node, tmp_path, locale):
    caller = {"env": {"PATH": "/usr/bin:/bin", "HOME": str(tmp_path), **locale}, "umask": 0o077}
    job = ["sh", "-c", "env | sort; umask; echo $0"]
    wrapped = [ROOT / "scripts/dayfly", *expect(node.url, "same/env"), *job]
    assert subprocess.check_output(wrapped, **caller) == subprocess.check_output(job, **caller)


WITHOUT_PROC = """
from unittest import mock
from dayfly.cli.series import wrapped

with mock.patch.object(wrapped.Path, "read_bytes", side_effect=FileNotFoundError):
    print(wrapped._callers_environment().get("LC_CTYPE"))
"""


@pytest.mark.heavy
@pytest.mark.parametrize("locale", [{}, {"LC_CTYPE": "C.UTF-8"}])
def test_the_job_gets_the_callers_locale_also_without_proc(locale):
    shown = subprocess.check_output([sys.executable, "-c", WITHOUT_PROC], env=locale, cwd=ROOT, text=True)
    assert shown == f"{locale.get('LC_CTYPE')}\n"


def test_one_log_file_keeps_the_order_of_both_streams(node, client, tmp_path):
    with (tmp_path / "log").open("wb") as log:
        job = Forked([*expect(node.url, "same/log"), *STEPS], env=ENVIRONMENT, stdout=log, stderr=log)
    assert job.wait(30) == 7
    steps = "".join(f"step {n}\nwarning {n}\n" for n in range(1, 51))
    assert (tmp_path / "log").read_text() == f"{steps}end\n"
    assert client.check("same/log").output == f"{steps}end"


def test_with_discarded_output_a_failure_ends_with_standard_error(node, client):
    with open(os.devnull, "wb") as null:
        job = Forked([*expect(node.url, "same/null"), *STEPS], env=ENVIRONMENT, stdout=null, stderr=null)
    assert job.wait(30) == 7
    assert client.check("same/null").output.endswith("warning 49\nwarning 50")


@pytest.mark.heavy
def test_a_message_that_finds_the_disk_full_leaves_the_exit_code(node):
    line = [*COMMAND, "expect", "--node", node.url, "--", "sh", "-c", "exit 7"]
    with open("/dev/full", "wb") as full:
        assert subprocess.call(line, env=ENVIRONMENT | {"PYTHONUNBUFFERED": ""}, stderr=full) == 7


@contextmanager
def hanging(url, name, log_path):
    """Run a job that succeeds when the block ends."""
    read_end, write_end = os.pipe()
    constants = {"dayfly.cli.series.reporting.START_AFTER_S": 0.1}
    with open(read_end) as stdin, open(write_end, "w"), log_path.open("w") as log:
        words = [*expect(url, name), "cat"]
        job = Forked(words, env=ENVIRONMENT, stdin=stdin, stdout=log, stderr=log, constants=constants)
        yield job


def test_a_long_run_shows_with_its_host_until_it_ends(node, client, tmp_path):
    client.define("long/job", "1h")
    with hanging(node.url, "long/job", tmp_path / "log") as job:
        wait_until(lambda: client.check("long/job").open_runs, "the start has arrived")
        (started,) = client.check("long/job").open_runs
    assert job.wait(30) == 0
    check = client.check("long/job")
    assert check.open_runs == []
    assert [run.host for run in check.runs] == [started.host] == [host_of(socket.gethostname())]
    assert (tmp_path / "log").read_text() == ""


def test_the_wrapper_does_not_wait_for_the_answer_to_its_start(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        url = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        frozen.settimeout(30)
        with hanging(url, "long/frozen", tmp_path / "log") as job:
            start, _ = frozen.accept()
        with start, frozen.accept()[0] as report:
            assert b"//start" in start.recv(65536)
            assert b"/v1/series/" in report.recv(65536)
            report.sendall(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n")
            assert job.wait(30) == 1


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("text", "fix"),
    [
        ("cd /tmp && ./build", "-- sh -c 'cd /tmp && ./build'"),
        ("sync", "-- sync"),
        ("./not-executable", "-- ./not-executable"),
        ("job.sh", "-- job.sh"),
        ("tar cf etc.tar /etc", "-- sh -c 'tar cf etc.tar /etc'"),
        ("make backup", "-- sh -c 'make backup'"),
        ("docker compose down", "-- sh -c 'docker compose down'"),
        ("base64 dump", "-- sh -c 'base64 dump'"),
        ("outside-of-path --full", "-- sh -c 'outside-of-path --full'"),
        ('job.sh "copy of today"', "-- sh -c 'job.sh \"copy of today\"'"),
        ("/bin/echo to nas", "-- sh -c '/bin/echo to nas'"),
        ("LANG=C job", "-- sh -c 'LANG=C job'"),
        ("ls | wc", "-- bash -o pipefail -c 'ls | wc'"),
    ],
)
def test_a_text_that_looks_like_a_command_is_refused_and_nothing_is_reported(run, node, text, fix):
    done = run("expect", "text/command", "--within", "1h", text)
    assert (done.code, node.ask("GET", "/v1/checks/text/command").status) == (2, 404)
    assert f"write {fix}\n" in done.err


def test_the_refusal_names_the_step_that_keeps_such_a_text_as_the_alarm(node, client):
    line = ("expect", "text/borg", "--within", "1h", "--node", node.url, "borg backup")
    step = dayfly(*line).err.rpartition("end the line with ")[2].split()
    assert dayfly(*line, *step).code == 0
    assert client.check("text/borg").state == "up"
    assert b"borg backup" in node.ask("GET", "/v1/checks/text/borg").body


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    "text",
    [
        "silent",
        "sync is late; call Ann",
        "sync of /home failed",
        "/var is full",
        "load > 5",
        " x",
        "test alarm",
        "docker down",
        "make sure it runs",
        "backup.sh didn't run",
    ],
)
def test_an_ordinary_text_is_taken(run, text):
    done = run("expect", "text/plain", "--within", "1h", text)
    assert (done.code, done.lines[0]["raw"]) == (0, text)


TOKEN = "tk_" + "s3cret789" * 3 + "xy"


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("output", ["sh", "-c", f"echo curl -u :{TOKEN}; exit 3"]),
        ("quoted", [f"curl -u :{TOKEN} example.org"]),
        ("colours", ["sh", "-c", f"printf 'tk_\\033[1m{TOKEN[3:]}'; exit 3"]),
        ("cut", ["sh", "-c", f"printf {TOKEN}; head -c 2030 /dev/zero | tr '\\0' .; exit 3"]),
        ("cut-early", ["sh", "-c", f"printf {TOKEN}; head -c 32738 /dev/zero | tr '\\0' '\\n'; exit 3"]),
    ],
)
def test_a_failure_shows_no_token(node, name, command):
    dayfly("expect", f"token/{name}", "--within", "1h", "--keep-output", "--node", node.url, "--", *command)
    for path in ("/v1/records?prefix=token/", f"/v1/checks/token/{name}"):
        assert b"s3cret" not in node.ask("GET", path).body
    assert "****" in node.get(f"/v1/series/token/{name}")["raw"]


@pytest.mark.heavy
def test_the_text_of_an_alarm_shows_no_token(node):
    line = ("expect", "token/text", "--within", "1h", "--node", node.url, f"curl -u :{TOKEN} example.org")
    assert "s3cret" not in dayfly(*line).err
    dayfly(*line, "--define")
    assert f"curl -u :{'*' * 32} example.org".encode() in node.ask("GET", "/v1/checks/token/text").body
