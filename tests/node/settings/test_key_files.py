"""Key files and `dayfly keygen`: file modes, error messages, and that a key is never printed."""

import contextlib
import json
import os
import re
import signal
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from cluster.keys.cluster_key import KEY_PREFIX, ClusterKey
from dayfly.cli.main import cli
from node.settings.config import load
from node.settings.key_files import (
    CLUSTER_KEY_FILE_BYTES_MAX,
    KeyFileError,
    access_problem,
    read_cluster_key_file,
)
from node.settings.sources import ConfigError, gather
from tests.dayfly.commands import COMMAND, ENVIRONMENT, dayfly
from tests.dayfly.terminals import in_terminal
from tests.mounts import mounted
from tests.processes import ROOT, wait_until

ONE, TWO = ClusterKey(b"1" * 32), ClusterKey(b"2" * 32)
USER, OTHER = 1000, 1001


def key_file(folder: Path, text: str | bytes, mode: int = 0o600) -> Path:
    """Write a key file."""
    path = folder / "cluster.key"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    path.chmod(mode)
    return path


def command(*arguments: str) -> Result:
    """Run `dayfly` inside the test process."""
    return CliRunner().invoke(cli, arguments)


def refusal(path: Path) -> str:
    """Return the error for a bad key file, which must not contain the key."""
    with pytest.raises(KeyFileError) as caught:
        read_cluster_key_file(path)
    assert ONE.line[10:] not in str(caught.value)
    return str(caught.value)


# --- files ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("mode", [0o604, 0o620, 0o610, 0o644, 0o777])
def test_a_file_that_others_may_open_is_refused_with_the_words_to_type(tmp_path: Path, mode: int) -> None:
    """Other users could read or replace the key. The error contains the `chmod` command that fixes it."""
    path = key_file(tmp_path, ONE.line, mode)
    assert f"(mode {mode:04o}); type: chmod 600 {path}" in refusal(path)


@pytest.mark.parametrize("mode", [0o600, 0o400])
def test_a_file_of_its_user_alone_is_read(tmp_path: Path, mode: int) -> None:
    """The node reads several keys from a file, in order. Windows line ends are accepted."""
    path = key_file(tmp_path, f"# ours\r\n{TWO.line}\r\n{ONE.line}", mode)
    assert read_cluster_key_file(path) == (TWO, ONE)


@pytest.mark.parametrize(
    ("owner", "mode", "public", "trouble"),
    [
        (USER, 0o600, False, ""),
        (USER, 0o440, False, "type: chmod 600 f"),
        (0, 0o400, False, ""),
        (0, 0o440, False, ""),
        (0, 0o640, False, ""),
        (0, 0o444, False, "type: chmod 640 f; if the file is a mounted secret, set `defaultMode: 0400`"),
        (0, 0o660, False, "type: chmod 640 f"),
        (0, 0o666, True, "type: chmod 644 f"),
        (0, 0o644, True, ""),
        (USER, 0o644, True, ""),
        (USER, 0o664, True, "type: chmod 644 f"),
        (OTHER, 0o600, False, f"f belongs to another user (uid {OTHER}); as root, type: chown {USER} f"),
        (OTHER, 0o644, True, f"type: chown {USER} f"),
    ],
)
def test_root_may_share_a_secret_with_a_group(owner: int, mode: int, public: bool, trouble: str) -> None:
    """Kubernetes, Docker Swarm and systemd give a program files of root that its group may read.

    Nobody but root and the program's own user may own or change a file, even if it has only public keys.
    """
    status = os.stat_result((mode, 0, 0, 1, owner, 0, 0, 0, 0, 0))
    found = access_problem(Path("f"), status, USER, public=public)
    assert trouble in found
    assert bool(found) == bool(trouble)


READ_AS_NOBODY = """
import os, sys
from pathlib import Path
from node.settings.key_files import KeyFileError, read_cluster_key_file
from node.settings.values import secret_text
import cluster.keys.cluster_key  # the new user may not be allowed to read Python's own files
os.setgroups([]), os.setgid(65534), os.setuid(65534)
for name in sys.argv[1:]:
    for read in read_cluster_key_file, lambda path: secret_text(f"file:{path}"):
        try:
            print(os.path.basename(name), "read", len(read(Path(name))))
        except ValueError as error:
            print(error)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make files of other users")
def test_a_node_takes_the_key_files_that_orchestrators_mount() -> None:
    """The files are real, and the process that reads them is not root."""
    laid = [("k8s", 0, 0o440), ("swarm", 0, 0o444), ("closed", 0, 0o400), ("foreign", 1, 0o444)]
    # A user other than root cannot enter pytest's own directory, so the test uses another one.
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        for file, owner, mode in laid:
            (folder / file).write_text(ONE.line)
            os.chown(folder / file, owner, 65534)
            (folder / file).chmod(mode)
        command = [sys.executable, "-c", READ_AS_NOBODY, *(str(folder / file) for file, _, _ in laid)]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=True)
        said = done.stdout.replace(f"{folder}/", "").splitlines()
    assert said[:2] == ["k8s read 1", f"k8s read {len(ONE.line)}"]
    assert all("on the host: sudo chown root:65534 FILE" in line for line in said[2:6])
    assert [line.partition(";")[0] for line in said[2:]] == [
        *["other users can open swarm (mode 0444)"] * 2,
        *["user 65534 has no permission to read closed"] * 2,
        *["foreign belongs to another user (uid 1)"] * 2,
    ]


def test_the_error_for_a_bad_key_file_says_how_to_fix_it(tmp_path: Path) -> None:
    """For every kind of bad key file, the error says how to fix it."""
    missing = tmp_path / "no.key"
    assert (
        refusal(missing) == f"{missing}: there is no such file; to make one, type: dayfly keygen -o {missing}"
    )
    assert "is not a file" in refusal(tmp_path)
    path = key_file(tmp_path, "")
    assert refusal(path) == f"{path}: no key found; to make one, type: dayfly keygen"
    assert f"{path}: line 2: a key begins with" in refusal(key_file(tmp_path, f"{ONE.line}\n{ONE.line[1:]}"))
    assert "a key begins with" in refusal(key_file(tmp_path, b"\x89PNG\0" + ONE.line.encode()))
    full = f"{ONE.line}\n#".ljust(CLUSTER_KEY_FILE_BYTES_MAX, "x")
    assert read_cluster_key_file(key_file(tmp_path, full)) == (ONE,)
    assert "is not a key file" in refusal(key_file(tmp_path, full + "x"))


# --- settings -------------------------------------------------------------------------------------------


def test_a_key_comes_from_one_place_only(tmp_path: Path) -> None:
    """Two sources for the key are an error, because the node could use the wrong key and find no peers."""
    path = key_file(tmp_path, ONE.line)
    flags = {"key_file": [str(path)]}
    assert load(gather(flags, {}, None)).read_cluster_keys() == (ONE,)
    with pytest.raises(ConfigError, match="DAYFLY_KEY: the value is empty"):
        load(gather(flags, {"DAYFLY_KEY": ""}, None))
    assert load(gather({}, {"DAYFLY_KEY": TWO.line}, None)).read_cluster_keys() == (TWO,)
    assert load(gather({}, {}, None)).read_cluster_keys() == ()
    with pytest.raises(ConfigError, match="--key-file and DAYFLY_KEY: set only one of them"):
        load(gather(flags, {"DAYFLY_KEY": TWO.line}, None))
    with pytest.raises(ConfigError, match="--key-file and --open: set only one of them"):
        load(gather(flags | {"open": ["true"]}, {}, None))


def test_a_settings_file_with_a_key_is_for_its_user_alone(tmp_path: Path) -> None:
    """Other users must not be able to open a settings file that contains a key."""
    path = tmp_path / "dayfly.toml"
    path.write_text(f'key = "{ONE.line}"\n')
    path.chmod(0o604)
    with pytest.raises(ConfigError, match=rf"^key in {path}: other users can open .*; type: chmod 600"):
        gather({}, {}, path)
    path.chmod(0o600)
    assert load(gather({}, {}, path)).read_cluster_keys() == (ONE,)


def test_no_command_shows_a_key(tmp_path: Path) -> None:
    """`--print-config` hides keys, and an error about a wrong key does not print it."""
    shown = dayfly("up", "--print-config", cwd=tmp_path, DAYFLY_KEY=ONE.line)
    assert shown.code == 0
    assert re.search(r'^# key = "\*{3}" +# DAYFLY_KEY$', shown.out, re.MULTILINE)
    wrong = dayfly("up", cwd=tmp_path, DAYFLY_KEY=ONE.line[:-1])
    assert (wrong.code, wrong.err) == (
        2,
        "dayfly: DAYFLY_KEY: line 1: the key has 42 characters after dayfly1:, not 43;"
        " copy the whole line again\n",
    )
    for result in (shown, wrong):
        assert ONE.line[8:-4] not in result.out + result.err


# --- keygen ---------------------------------------------------------------------------------------------


def test_keygen_prints_one_line_that_is_a_key_and_never_the_same() -> None:
    """`dayfly keygen` prints a new key as one line, which can be appended to a file."""
    lines = {command("keygen").stdout for _ in range(2)}
    assert len(lines) == 2
    assert all(line.startswith(KEY_PREFIX) and line.endswith("\n") and len(line) == 52 for line in lines)


def test_keygen_writes_a_file_for_its_user_alone_and_leaves_an_old_one(tmp_path: Path) -> None:
    """With `-o`, `dayfly keygen` writes the key only to a file, and never overwrites one."""
    path = tmp_path / "cluster.key"
    made = command("keygen", "-o", str(path))
    (key,) = read_cluster_key_file(path)
    assert (made.exit_code, made.stdout) == (0, "")
    assert key.fingerprint in made.stderr
    assert key.line not in made.stderr
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    again = command("keygen", "-o", str(path))
    assert again.exit_code == 1
    assert "exists and was not changed" in again.stderr
    assert read_cluster_key_file(path) == (key,)
    assert command("keygen", "-o", str(tmp_path / "no" / "x.key")).exit_code == 1


def test_keygen_leaves_no_file_without_a_key_on_a_full_disk(tmp_path: Path) -> None:
    """On a full disk, `dayfly keygen` leaves no empty key file, because no node could start with it."""
    path = tmp_path / "cluster.key"
    with mounted(tmp_path, "size=4k"):
        filler = tmp_path / "filler"
        filler.write_bytes(b"x" * 4096)
        failed = command("keygen", "-o", str(path))
        assert (failed.exit_code, failed.stderr) == (
            1,
            f"dayfly: cannot write {path}: No space left on device\n",
        )
        assert not path.exists()
        filler.unlink()
        assert command("keygen", "-o", str(path)).exit_code == 0


# --- a node ---------------------------------------------------------------------------------------------


def test_a_node_does_not_start_with_a_bad_key_file(tmp_path: Path) -> None:
    """A node with a bad key file does not start.

    Without its key it would find no peers, or would accept everybody.
    """
    path = key_file(tmp_path, ONE.line, 0o644)
    result = dayfly("up", "--http", "127.0.0.1:0", "--no-multicast", "--key-file", str(path))
    assert result.code == 1
    assert f"type: chmod 600 {path}" in result.err


@pytest.mark.heavy
def test_a_node_reads_its_keys_again_at_sighup_and_keeps_them_if_the_file_is_bad(tmp_path: Path) -> None:
    """After a mistake in the key file, the node keeps its current keys. SIGTERM still stops it."""
    path, log = key_file(tmp_path, ONE.line), tmp_path / "log"

    def lines(event: str) -> list[dict[str, object]]:
        made = [json.loads(line) for line in log.read_text().splitlines()]
        return [line for line in made if line["event"] == event]

    with log.open("wb") as stderr:
        process = subprocess.Popen(
            [*COMMAND, "up", "--http", "127.0.0.1:0", "--no-multicast", "--key-file", str(path)],
            cwd=ROOT,
            env=ENVIRONMENT,
            stderr=stderr,
            start_new_session=True,  # without a terminal, like a system service
        )
        try:
            wait_until(lambda: bool(lines("node up")), "the node is up")
            key_file(tmp_path, ONE.line[:-3])
            process.send_signal(signal.SIGHUP)
            wait_until(
                lambda: bool(lines("cannot reload the cluster keys; the old ones stay in use")),
                "the node reports the bad key",
            )
            key_file(tmp_path, f"{TWO.line}\n{ONE.line}")
            process.send_signal(signal.SIGHUP)
            wait_until(lambda: bool(lines("keys reloaded")), "the node has the new keys")
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
        finally:
            process.kill()
            process.wait()
    assert "line 1: the key has 40 characters" in str(
        lines("cannot reload the cluster keys; the old ones stay in use")[0]["reason"]
    )
    assert lines("keys reloaded")[0]["accepted"] == [TWO.fingerprint, ONE.fingerprint]
    assert lines("node up")[0]["links"] == f"encrypted, key {ONE.fingerprint}, used by 0 of 0 peers"
    assert ONE.line[8:40] not in log.read_text()


@pytest.mark.heavy
def test_a_node_with_a_key_file_stops_when_its_terminal_hangs_up(tmp_path: Path) -> None:
    """A SIGHUP sent by `kill` reloads the keys. A SIGHUP from a closed terminal window stops the node."""
    path, log = key_file(tmp_path, ONE.line), tmp_path / "log"
    node = ["up", "--http", "127.0.0.1:0", "--no-multicast", "--log-format", "json", "--key-file", str(path)]
    script = ["/bin/sh", "-c", 'log=$1; shift; "$@" 2>"$log" & echo "pid $!."; wait', "sh", str(log)]
    with in_terminal([*script, *COMMAND, *node], ENVIRONMENT) as terminal:
        wait_until(lambda: log.exists() and b'"node up"' in log.read_bytes(), "the node is up")
        wait_until(lambda: "." in terminal.shown.partition("pid ")[2], "the shell names the process")
        pid = int(terminal.shown.partition("pid ")[2].partition(".")[0])
        try:
            os.kill(pid, signal.SIGHUP)
            wait_until(lambda: b'"keys reloaded"' in log.read_bytes(), "the keys are read")
            assert b'"stopping"' not in log.read_bytes()
            terminal.process.kill()  # this process leads the session, so all others lose the terminal
            wait_until(lambda: b'"stopping"' in log.read_bytes(), "the node stops")
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize("with_key", [True, False])
@pytest.mark.heavy
def test_nohup_means_that_sighup_stops_nothing(tmp_path: Path, with_key: bool) -> None:
    """`nohup` means that the node must survive the terminal. SIGHUP can still reload its keys."""
    path, log = key_file(tmp_path, ONE.line), tmp_path / "log"
    options = ["--key-file", str(path)] if with_key else []
    with log.open("wb") as stderr:
        process = subprocess.Popen(
            ["nohup", *COMMAND, "up", "--http", "127.0.0.1:0", "--no-multicast", *options],
            cwd=ROOT,
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=stderr,
            stderr=stderr,
        )
    try:
        wait_until(lambda: b'"node up"' in log.read_bytes(), "the node is up")
        process.send_signal(signal.SIGHUP)
        if with_key:
            wait_until(lambda: b'"keys reloaded"' in log.read_bytes(), "the keys are read")
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) == 0
    finally:
        process.kill()
        process.wait()
    assert b'"SIGHUP"' not in log.read_bytes()
    assert b'"SIGTERM"' in log.read_bytes()


@pytest.mark.parametrize(
    ("options", "warned"),
    [
        (["--peer", "0.0.0.0:0"], True),
        (["--peer", "0.0.0.0:0", "--open"], False),
    ],
)
@pytest.mark.heavy
def test_an_open_node_that_others_can_reach_says_so_once(
    options: list[str], warned: bool, tmp_path: Path
) -> None:
    """A node warns once at its start if others can reach its unencrypted port, unless `--open` is set."""
    log = tmp_path / "log"
    with log.open("wb") as stderr:
        process = subprocess.Popen(
            [*COMMAND, "up", "--http", "127.0.0.1:0", "--no-multicast", *options],
            cwd=ROOT,
            env=ENVIRONMENT,
            stderr=stderr,
        )
        try:
            wait_until(lambda: b'"node up"' in log.read_bytes(), "the node is up")
            process.send_signal(signal.SIGTERM)
            assert process.wait(30) == 0
        finally:
            process.kill()
            process.wait()
    warnings = [line for line in map(json.loads, log.read_text().splitlines()) if line["level"] == "warning"]
    assert [("no cluster key" in line["event"], "keygen" in line["event"]) for line in warnings] == (
        [(True, True)] if warned else []
    )
