"""The command `dayfly` itself: help, wrong usage, settings, and how `dayfly up` starts and stops."""

import json
import re
import signal
import socket
import subprocess
import tomllib
from pathlib import Path

import pytest

from node.settings.table import SETTINGS
from tests.dayfly.commands import COMMAND, ENVIRONMENT, dayfly
from tests.processes import ROOT, wait_until

# --- help and usage -------------------------------------------------------------------------------------


def test_help_names_every_command() -> None:
    """`dayfly --help` lists all commands, in the order in which people need them."""
    shown = dayfly("--help")
    assert shown.code == 0
    commands = re.findall(r"^  (\w+) +[A-Z]", shown.out, re.MULTILINE)
    assert re.findall(r"^(\w[\w ]+):$", shown.out, re.MULTILINE)[1:3] == ["Run nodes", "Publish"]
    assert not re.search(r"\w\.\.\.$", shown.out, re.MULTILINE)
    assert commands == [
        *(
            "demo",
            "init",
            "invite",
            "join",
            "up",
            "service",
            "post",
            "set",
            "expect",
            "send",
            "retract",
            "get",
            "inbox",
            "list",
            "watch",
            "phone",
        ),
        *(
            "notify",
            "bridge",
            "encoder",
            "status",
            "pause",
            "resume",
            "jobs",
            "peers",
            "forget",
            "doctor",
            "health",
            "help",
            "token",
            "login",
            "logout",
            "keygen",
            "rekey",
            "reload",
        ),
    ]
    assert dayfly("-h").out == shown.out


def test_help_of_up_names_every_setting_its_variable_and_its_default() -> None:
    """`dayfly up --help` lists every setting with its environment variable and default value."""
    shown = re.sub(r"\s+", " ", dayfly("up", "--help").out)
    assert {s.env for s in SETTINGS if not s.flag} == {"DAYFLY_KEY"}
    for setting in [s for s in SETTINGS if s.flag]:
        assert f"--{setting.name}" in shown
        default = f"; default: {setting.default}" if setting.default else ""
        assert f"[{setting.env}{default}]" in shown


def test_the_first_help_shows_how_to_watch_a_cron_job() -> None:
    examples = dayfly("--help").out.partition("Options:")[0]
    assert "cron" in examples
    for command in ("init", "expect", "notify", "status"):
        assert f"dayfly {command} " in examples


@pytest.mark.heavy
@pytest.mark.parametrize("words", [(), ("expect",), ("notify", "add")])
def test_the_help_command_shows_what_the_flag_shows(words: tuple[str, ...]) -> None:
    shown = dayfly("help", *words)
    assert shown.code == 0
    assert shown.out == dayfly(*words, "--help").out


def test_help_for_an_unknown_command_suggests_another() -> None:
    shown = dayfly("help", "expekt")
    assert shown.code == 2
    assert "Did you mean 'expect'?" in shown.err


def test_help_of_up_begins_with_the_common_options() -> None:
    common, others = dayfly("up", "--help").out.split("Common options:")[1].split("More options:")
    assert "--data-dir FOLDER" in common
    assert "--data-dir FOLDER" not in others
    assert "--mesh-max COUNT" in others


def test_version_names_itself() -> None:
    """`dayfly --version` prints one line that people can copy into a bug report. It has the version of the
    package."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    shown = dayfly("--version")
    assert shown.code == 0
    assert shown.out == f"dayfly, version {project['version']}\n"


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ((), "Usage: dayfly"),
        (("fly",), "No such command 'fly'"),
        (("up", "--colour"), "--colour"),
        (("up", "--port", "8090"), "Did you mean --http?"),
        (("watch", "alerts/"), "or write --prefix alerts/ to see only records"),
        (("up", "--ttl", "forever"), "--ttl: 'forever' is not a duration"),
        (("-httpport",), "requires an argument"),
        (("-httpport=http",), "--http: "),
        (("post", "a", "--file", "pyproject.toml"), "a text or --file, not both"),
        (("post", "--file", "no-such-file"), "no-such-file"),
        (("list", "--last", "0"), "--last"),
        (
            ("peers", "--node", "ftp://127.0.0.1:1"),
            "is not the address of a node; write it like http://127.0.0.1:8080",
        ),
        (("peers", "--node", "http://127.0.0.1:1/v1"), "is not the address of a node"),
        (("peers", "--node", "http://127.0.0.1:99999"), "is not the address of a node"),
        (("peers", "--node", ""), "is not the address of a node"),
    ],
)
def test_wrong_usage_ends_with_2_and_says_what_is_wrong(arguments: tuple[str, ...], complaint: str) -> None:
    """Wrong options end the command with code 2 and an error message."""
    result = dayfly(*arguments)
    assert result.code == 2
    assert complaint in result.err
    assert result.out == ""


def test_a_bad_setting_in_the_environment_names_the_variable() -> None:
    """The error names the environment variable, and the node does not start."""
    result = dayfly("up", DAYFLY_TTL="never")
    assert result.code == 2
    assert "DAYFLY_TTL: 'never' is not a duration" in result.err


# --- print-config ---------------------------------------------------------------------------------------


@pytest.mark.heavy
def test_print_config_shows_no_secret_and_stays_a_file(tmp_path: Path) -> None:
    """`--print-config` shows where a secret comes from but not the secret."""
    flags = ("--write-token", "hunter2", "--auth-user", "ann", "--read-token", "file:/dev/null")
    refused = dayfly("up", "--print-config", *flags, AUTH_PASSWORD="hunter2", cwd=tmp_path)
    assert "the first line of the file is empty" in refused.err
    shown = dayfly("up", "--print-config", *flags[:-2], AUTH_PASSWORD="hunter2", cwd=tmp_path).out
    assert "hunter2" not in shown + refused.err
    assert re.search(r'^# write_token = "\*{3}" +# --write-token$', shown, re.MULTILINE)
    assert re.search(r'^# auth_password = "\*{3}" +# AUTH_PASSWORD$', shown, re.MULTILINE)
    (tmp_path / "dayfly.toml").write_text(shown)
    assert dayfly("up", "--print-config", AUTH_PASSWORD="x", cwd=tmp_path).code == 0


def test_print_config_is_a_file_that_gives_the_same_again(tmp_path: Path) -> None:
    """The output of `--print-config` is a valid dayfly.toml with the same settings."""
    flags = ("--http", "9000", "--join", "a:1", "--join", "b:2", "--lan", "--name", 'a "b" \\c')
    first = dayfly("up", "--print-config", *flags, DAYFLY_TTL="90s", cwd=tmp_path)
    assert first.code == 0
    origins = {line.split(" = ")[0].lstrip("# "): line.rsplit("# ")[-1] for line in first.out.splitlines()}
    assert list(origins) == [s.key for s in SETTINGS]
    given = {"http": "--http", "join": "--join", "lan": "--lan", "name": "--name", "ttl": "DAYFLY_TTL"}
    assert origins == dict.fromkeys(origins, "default") | given

    (tmp_path / "dayfly.toml").write_text(first.out)
    second = dayfly("up", "--print-config", cwd=tmp_path)
    values = [re.sub(r" +# \S+$", "", line) for line in first.out.splitlines()]
    assert [re.sub(r" +# \S+$", "", line) for line in second.out.splitlines()] == values
    assert {'join = ["a:1", "b:2"]', 'http = ":9000"', 'peer = ":0"'} <= {*values}
    assert {line.rsplit("# ")[-1] for line in second.out.splitlines()} <= {"dayfly.toml", "default"}


@pytest.mark.parametrize(
    "arguments",
    [
        ("-httpport=8080", "--print-config"),
        ("-httpport", "8080", "--print-config"),
        ("--httpport", "8080", "--print-config"),
        ("--httpport=8080", "--print-config"),
        ("up", "-httpport=8080", "--print-config"),
    ],
)
@pytest.mark.heavy
def test_the_command_line_of_the_predecessor_starts_a_node(arguments: tuple[str, ...]) -> None:
    """`-httpport=8080` works with one dash or two, and with or without the equals sign."""
    result = dayfly(*arguments)
    assert result.code == 0
    assert re.search(r'^http = "127.0.0.1:8080" +# --http$', result.out, re.MULTILINE)


def test_no_multicast_is_multicast_off() -> None:
    """`--no-multicast` and `--multicast off` do the same."""
    shown = dayfly("up", "--no-multicast", "--print-config").out
    assert re.search(r'^multicast = "off" +# --multicast$', shown, re.MULTILINE)


# --- up -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("option", ["--http", "--peer"])
@pytest.mark.heavy
def test_a_taken_port_ends_with_1_and_names_the_port_and_the_fix(option: str) -> None:
    """If its port is in use, a node prints one line that says what to do."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        settings = {"--http": "127.0.0.1:0", "--peer": "127.0.0.1:0"} | {option: address}
        result = dayfly("up", "--no-multicast", *(part for pair in settings.items() for part in pair))
    assert result.code == 1
    last = result.err.splitlines()[-1]
    assert address in last
    assert "in use" in last
    assert f"choose another port with {option}" in last


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT])
@pytest.mark.heavy
def test_a_signal_ends_a_node_with_0(number: int, tmp_path: Path) -> None:
    """Stopping a node is a success, and the log says why it stopped."""
    log = tmp_path / "log"
    with log.open("wb") as stderr:
        process = subprocess.Popen(
            [*COMMAND, "up", "--http", "127.0.0.1:0", "--no-multicast"],
            cwd=ROOT,
            env=ENVIRONMENT,
            stderr=stderr,
        )
        try:
            wait_until(lambda: b'"node up"' in log.read_bytes(), "the node is up")
            process.send_signal(number)
            assert process.wait(60) == 0
        finally:
            process.kill()
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    assert [line["event"] for line in lines] == ["node up", "stopping"]
