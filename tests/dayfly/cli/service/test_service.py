"""`dayfly service`, with real nodes. tests/platforms has the `Run` key under Wine."""

import os
import plistlib
import re
import secrets
import signal
import socket
import subprocess
import sys
from base64 import b64encode
from math import inf
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from dayfly.cli.main import cli
from dayfly.cli.service import node_service, texts
from dayfly.cli.service.environment import load_private
from dayfly.cli.service.node_service import node_manager, service_settings
from dayfly.cli.service.texts import Service, ServiceError
from dayfly.client import Client
from node.process.logs import LOG_FILE_BYTES_MAX
from tests.dayfly.commands import ENVIRONMENT, Result
from tests.foreign import need
from tests.processes import ROOT, cluster, free_port, wait_until

ODD = "Zoë 100%h $HOME ${x}"
SERVICE = Service("dayfly", "Dayfly node", ("up", "--config", f'/{ODD}/"a\\'), sys.executable, "dayfly", {})


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("folder", ["plain", "Zoë 100%h", ODD, "O'Brien"])
def test_systemd_accepts_the_unit(tmp_path, folder):
    need("systemd-analyze")
    (python := tmp_path / folder / "python").parent.mkdir()
    python.symlink_to(sys.executable)
    service = SERVICE._replace(python=str(python), environment={"XDG_DATA_HOME": f"/{ODD}"})
    (unit := tmp_path / "dayfly.service").write_text(texts.systemd_unit(service))
    environment = {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path), "PATH": os.environ["PATH"]}
    verify = ["systemd-analyze", "verify", "--user", "--man=no", unit]
    done = subprocess.run(verify, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert r'--config "/Zoë 100%%h $$HOME $${x}/\"a\\"' in unit.read_text()
    assert 'Environment="XDG_DATA_HOME=/Zoë 100%%h $HOME ${x}"' in unit.read_text()


def test_plistlib_reads_the_agent():
    agent = plistlib.loads(texts.launchd_agent(SERVICE, "/<a&b>.log").encode())
    assert agent["ProgramArguments"][-3:] == list(SERVICE.arguments)
    assert (agent["RunAtLoad"], agent["StandardErrorPath"]) == (True, "/<a&b>.log")


def test_the_run_value_is_quoted_for_windows_and_not_too_long():
    service = SERVICE._replace(python=r"C:\Program Files\pythonw.exe")
    assert texts.run_value(service) == subprocess.list2cmdline(service.command(log_file=True))
    with pytest.raises(ServiceError, match="up to 260 characters"):
        texts.run_value(service._replace(arguments=("x" * 200,)))


def test_a_path_cannot_add_a_line_to_the_unit():
    with pytest.raises(ServiceError, match="control character"):
        texts.systemd_unit(SERVICE._replace(arguments=("a\nExecStartPre=b",)))


def test_a_service_finds_the_programs_that_the_shell_finds(monkeypatch):
    monkeypatch.setattr("node.system.service_manager", lambda: "launchd")
    monkeypatch.setenv("PATH", "/opt/homebrew/bin:/usr/bin")
    agent = plistlib.loads(node_manager().text().encode())
    assert agent["EnvironmentVariables"]["PATH"] == "/opt/homebrew/bin:/usr/bin"


def test_relative_paths_start_at_a_settings_file_that_was_created_after_the_installation(
    tmp_path, monkeypatch
):
    (folder := tmp_path / ".config/dayfly").mkdir(parents=True)
    (folder / "dayfly.toml").write_text('data_dir = "here"')
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    assert Path(service_settings({}, None)["data_dir"][-1].text).absolute() == folder / "here"


def test_the_private_file_is_read_in_its_first_format_and_a_damaged_one_names_the_fix(tmp_path, monkeypatch):
    path, sample = tmp_path / "saved", (ROOT / "tests/releases/data/service-environment-v1.txt").read_bytes()
    monkeypatch.setattr("dayfly.cli.service.environment.private_file", lambda _: path)
    monkeypatch.setattr("dayfly.cli.service.environment.os", system := SimpleNamespace(environ={}))
    path.write_bytes(sample)
    load_private("dayfly")
    assert system.environ == {"HTTPS_PROXY": "http://ann:secret@proxy.example:3128"}
    path.write_bytes(sample[:30])
    with pytest.raises(ServiceError, match="dayfly service install"):
        load_private("dayfly")


class User:
    def __init__(self, home, manager):
        self.home, self.manager = home, manager
        self.settings = home / ".config/dayfly/dayfly.toml"
        self.settings.parent.mkdir(parents=True)
        self.configure()
        self.written = home / (
            ".config/systemd/user/dayfly.service"
            if manager == "systemd"
            else "Library/LaunchAgents/dayfly.plist"
        )
        (tools := home / "bin").mkdir()
        for tool in ("systemctl", "journalctl", "loginctl", "launchctl"):
            stand_in = Path(__file__).with_name("service_stand_in.py")
            (tools / tool).write_text(f'#!/bin/sh\nexec "{sys.executable}" -I "{stand_in}" {tool} "$@"\n')
            (tools / tool).chmod(0o755)
        self.environment = {"HOME": str(home), "PATH": str(tools), "PYTHONPATH": str(ROOT)}

    def configure(self, more="", http=0):
        self.settings.write_text(
            f'http = {http}\nmulticast = "off"\ncluster = "{secrets.token_hex(4)}"\n{more}'
        )
        self.settings.chmod(0o600)

    def command(self, *arguments):
        program = f"from node import system; system.service_manager = lambda: {self.manager!r}"
        return [sys.executable, "-c", f"{program}; from dayfly.__main__ import main; main()", *arguments]

    def run(self, *arguments, **environment):
        command, variables = self.command(*arguments), self.environment | environment
        return Result(subprocess.run(command, env=variables, cwd=self.home, capture_output=True, check=False))

    def service(self, *arguments, **environment):
        return self.run("service", *arguments, **environment)

    def install(self):
        done = self.service("install")
        assert done.code == 0, done.err
        return re.search(r"http://[\d.:]+", done.out)[0]


@pytest.fixture(params=["systemd", "launchd"])
def user(tmp_path, request):
    user = User(tmp_path / ODD, request.param)
    yield user
    (user.home / "no-session").unlink(missing_ok=True)
    user.service("remove")


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("state", "said", "warned"),
    [
        ("off", "To undo that: loginctl disable-linger", ""),
        ("lingers no-polkit", "It runs from boot on, and after you log out.\n", ""),
        ("no-polkit", "", "Access denied"),
        ("no-loginctl", "", "there is no loginctl"),
    ],
)
def test_install_enables_lingering_or_fails(tmp_path, monkeypatch, state, said, warned):
    user = User(tmp_path, "systemd")
    for name in state.split():
        (tmp_path / name).touch()
    if state == "no-loginctl":
        (tmp_path / "bin/loginctl").unlink()
    for name, value in user.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(node_service, "install", lambda *_: SimpleNamespace(name="pi", url="http://pi"))
    done = CliRunner().invoke(cli, ["service", "install"], catch_exceptions=False)
    assert (done.exit_code, (tmp_path / "lingers").exists()) == (1 if warned else 0, not warned)
    assert "pi runs at http://pi" in done.stdout
    assert said in done.stdout
    assert ("from boot on" in done.stdout) == (not warned)
    assert "each login" not in done.stdout
    assert warned in done.stderr
    assert ("sudo loginctl enable-linger " in done.stderr) == bool(warned)


@pytest.mark.heavy
def test_the_life_of_a_service(user):
    user.configure('write_token = "s3cret"')
    printed = user.service("install", "--print").out
    assert user.service("status").code == 4
    assert not user.written.exists()
    assert not (user.home / "lingers").exists()
    Client(user.install(), token="s3cret").post("kept")
    assert (user.home / "lingers").exists() == (user.manager == "systemd")
    assert user.written.read_text() == printed
    assert "s3cret" not in printed
    assert (user.home / "enabled").exists()

    assert [record.raw for record in Client(user.install()).list()] == ["kept"]
    status = user.service("status")
    assert status.code == 0
    os.kill(int(re.search(r"pid (\d+)", status.out)[1]), signal.SIGKILL)
    wait_until(lambda: user.service("status").code == 3, "status reports the dead node")

    port = int(user.install().rpartition(":")[2])
    assert [user.service("remove").code, user.service("remove").code] == [0, 0]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port))
    assert not user.written.exists()
    assert not (user.home / "enabled").exists()
    assert list((user.home / ".local/share/dayfly/node").iterdir())


@pytest.mark.heavy
def test_the_life_of_an_inbox_service(user):
    (user.home / "token").write_text("s3cret")
    (user.home / "token").chmod(0o600)
    with cluster("--read-token", "s3cret", "--write-token", "other") as nodes:
        node = nodes.add(multicast=False).wait_ready()
        install = ("install", "--inbox", "box", "--node", node.url)
        try:
            assert "--token file:PATH" in user.service(*install, "--token", "s3cret").err
            assert "--token is empty" in user.service(*install, "--token", "").err
            assert "unset DAYFLY_TOKEN" in user.service(*install, DAYFLY_TOKEN="").err
            assert "The service is not installed" in user.service(*install).err
            done = user.service(*install, "--token", "file:token")
            assert done.code == 0, done.err
            assert str(user.home / "box") in user.service("restart", "--inbox").out
            Client(node.url, token="other").send(__file__, id="a/b")
            wait_until((user.home / "box/a/b").exists, "the file is saved")
            assert str(user.home / "box") in user.service("status", "--inbox").out
            node.kill()
            wait_until(lambda: user.service("status", "--inbox").code == 3, "status reports the lost node")
        finally:
            removed = user.service("remove", "--inbox")
    assert (removed.code, user.service("status", "--inbox").code) == (0, 4)


@pytest.mark.heavy
def test_a_service_that_cannot_work_is_not_installed(user):
    def refusal(code, *arguments, **environment):
        done = user.service("install", *arguments, **environment)
        assert done.code == code
        assert done.out == ""
        assert not user.written.exists()
        return done.err

    assert f"Set lan in {user.settings}" in refusal(2, "--lan")
    assert "move DAYFLY_KEY into" in refusal(2, DAYFLY_KEY="s3cret")
    user.configure("private = true")
    assert "open = true" in refusal(2)
    user.configure('key_file = "missing.key"')
    assert "dayfly keygen" in refusal(2)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        user.configure(http=port)
        assert f"127.0.0.1:{port} is in use" in refusal(1)
        user.configure(f'peer = "127.0.0.1:{port}"\ndata_dir = "here"')
        assert "choose another port with --peer" in refusal(1)
    assert (user.settings.parent / "here").is_dir()
    assert not (user.home / "enabled").exists()
    (user.home / "no-session").touch()
    assert re.search("has no (systemd|desktop) session", refusal(1))


@pytest.mark.heavy
def test_a_unit_that_the_user_wrote_is_left_alone(tmp_path):
    user = User(tmp_path, "systemd")
    user.written.parent.mkdir(parents=True)
    user.written.write_text("[Service]\n")
    assert [user.service(verb).code for verb in ("install", "remove")] == [1, 1]
    assert user.written.read_text() == "[Service]\n"


@pytest.mark.heavy
def test_the_log_file_is_bounded(tmp_path):
    program = """
import pathlib, sys
from node.process.logs import LOG_FILE_BYTES_MAX, log_output, logging_to_stderr, redirect_to_file
sys.stdout = sys.stderr = None
redirect_to_file(pathlib.Path(sys.argv[1]))
import node.process.logs; node.process.logs.LAST_LINES_S = 30
with logging_to_stderr("json", "info"):
    for digit in "01234":
        log_output.write(digit * (LOG_FILE_BYTES_MAX // 2))
"""
    subprocess.run([sys.executable, "-c", program, tmp_path / "a.log"], env=ENVIRONMENT, check=True)
    half = LOG_FILE_BYTES_MAX // 2
    found = {path.name: (path.stat().st_size, set(path.read_text())) for path in tmp_path.iterdir()}
    assert found == {"a.log": (half, {"4"}), "a.log.1": (2 * half, {"2", "3"})}


@pytest.mark.heavy
def test_stop_start_and_restart_keep_the_installation(user):
    assert user.service("start").code == 4
    Client(user.install()).post("kept")
    written = user.written.read_text()
    assert [user.service(verb).code for verb in ("stop", "stop", "status")] == [0, 0, 3]
    started = user.service("start", SSL_CERT_FILE="/another/shell").out
    assert [record.raw for record in Client(re.search(r"http://[\d.:]+", started)[0]).list()] == ["kept"]
    assert user.service("start").out == started  # with the same pid
    user.configure('ttl = "soon"')
    failed = user.service("restart")
    assert failed.code == 1
    assert "'soon' is not a duration" in failed.err
    user.configure('name = "renamed"')
    assert user.service("start").out.startswith("renamed runs at")
    assert user.written.read_text() == written


@pytest.mark.heavy
def test_the_unit_has_the_proxy_and_the_authorities_but_no_password(tmp_path):
    variables = {
        "https_proxy": "proxy.test:3128",
        "SSL_CERT_FILE": "ca.pem",
        "ALL_PROXY": "me:s3cret@proxy.test",
    }
    done = User(tmp_path, "systemd").service("install", "--print", **variables)
    assert "https_proxy=proxy.test:3128" in done.out
    assert f"SSL_CERT_FILE={tmp_path}/ca.pem" in done.out
    assert "s3cret" not in done.out + done.err
    assert "Would write ALL_PROXY into" in done.err
    assert not list(tmp_path.rglob("*.environment.json"))


@pytest.mark.heavy_after_first
def test_an_alert_of_the_service_takes_the_proxy_with_its_password(user):
    def files_with_password():
        return [path for path in user.home.rglob("*") if path.is_file() and b"s3cret" in path.read_bytes()]

    assert user.run("keygen", "-o", "cluster.key").code == 0
    user.configure(f'key_file = "{user.home / "cluster.key"}"')
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        proxy.settimeout(30)
        done = user.service("install", HTTP_PROXY=f"http://ann:s3cret@127.0.0.1:{proxy.getsockname()[1]}")
        assert (done.code, "PROXY" in done.err) == (0, False)
        assert [path.stat().st_mode & 0o777 for path in files_with_password()] == [0o600]
        assert user.service("restart").code == 0
        adding = user.command("notify", "add", "hook", "http://alerts.test/")
        with subprocess.Popen(adding, env=user.environment) as command, proxy.accept()[0] as asked:
            assert b64encode(b"ann:s3cret") in asked.recv(65536)
            command.kill()
    assert user.service("remove").code == 0
    assert files_with_password() == []


def waited(monkeypatch, *, reads_until_s, answers_at_s=inf, killed_every_s=inf):
    """Wait for a node in virtual time. Return the node or the error's text, and the time that it took."""
    clock = SimpleNamespace(s=0.0, monotonic=lambda: clock.s)
    clock.sleep = lambda seconds: setattr(clock, "s", clock.s + seconds)
    monkeypatch.setattr(node_service, "time", clock)
    monkeypatch.setattr(node_service, "running_pid", lambda _: 1 + int(clock.s // killed_every_s))
    monkeypatch.setattr(node_service, "touched_ms", lambda _: min(clock.s, reads_until_s) // 2)
    monkeypatch.setattr(node_service, "answering_node", lambda: "pi" if clock.s >= answers_at_s else None)
    manager = SimpleNamespace(is_running=lambda: True, log="the.log", last_lines=list)
    try:
        return node_service.wait_for_node(manager), round(clock.s)
    except ServiceError as error:
        return str(error), round(clock.s)


def test_the_wait_lasts_as_long_as_the_node_makes_progress(monkeypatch, capsys):
    assert waited(monkeypatch, reads_until_s=600, answers_at_s=700) == ("pi", 700)
    assert capsys.readouterr().err.count("reading its journal") == 1


@pytest.mark.parametrize("reads_until_s", [0, 300])
def test_a_node_that_hangs_fails_after_the_limit(monkeypatch, reads_until_s):
    error, took_s = waited(monkeypatch, reads_until_s=reads_until_s)
    assert "made no progress for 120 s" in error
    assert took_s == reads_until_s + 120


def test_a_node_that_is_killed_while_it_reads_fails_although_it_is_restarted_at_once(monkeypatch):
    error, took_s = waited(monkeypatch, reads_until_s=900, answers_at_s=900, killed_every_s=30)
    assert ("ended at its start" in error, took_s) == (True, 30)


# With this as `sitecustomize`, the service's node reads its journal for as long as the file `slow` exists.
SLOW_JOURNAL = """
import os, sys, time
if "run" in sys.orig_argv:
    from node.data.open_journal import RestoreProgress
    report = RestoreProgress.__call__
    def slowly(self, done, total):
        while os.path.exists(os.path.expanduser("~/slow")):
            report(self, done, total)
            time.sleep(0.05)
    RestoreProgress.__call__ = slowly
"""


@pytest.mark.heavy
def test_commands_wait_for_a_node_that_reads_its_journal_and_advise_no_second_start(tmp_path):
    user = User(tmp_path, "systemd")
    user.configure(http=(port := free_port()))
    (tmp_path / "sitecustomize.py").write_text(SLOW_JOURNAL)
    user.environment["PYTHONPATH"] += f"{os.pathsep}{tmp_path}"
    (tmp_path / "slow").touch()
    node = ("--node", f"http://127.0.0.1:{port}")
    waiting = []
    try:
        for verb in ("install", "start"):
            command = user.command("service", verb)
            waiting.append(
                subprocess.Popen(
                    command, env=user.environment, cwd=tmp_path, stderr=subprocess.PIPE, text=True
                )
            )
            assert "reading its journal" in waiting[-1].stderr.readline()
        for command in (["service", "status"], ["status", *node], ["doctor", *node], ["reload"], ["invite"]):
            done = user.run(*command)
            assert (done.code, "the service is starting" in done.out + done.err) == (3, True), command
            assert not re.search("dayfly up|restart", done.out + done.err)
        (tmp_path / "slow").unlink()
        assert [process.wait(60) for process in waiting] == [0, 0]
        assert user.service("stop").code == 0
        assert "start one with: dayfly up" in user.run("status", *node).err
    finally:
        (tmp_path / "slow").unlink(missing_ok=True)
        user.service("remove")
        for process in waiting:
            process.communicate()
