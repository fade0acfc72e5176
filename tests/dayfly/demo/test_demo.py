"""Run `dayfly demo` with real processes, kill some of them, and check that none is left running."""

import contextlib
import http.client
import json
import os
import shlex
import signal
import socket
import subprocess
from pathlib import Path
from typing import Any

import pytest

from dayfly.demo.nodes import free_ports
from dayfly.demo.story import NAMES
from tests.dayfly.commands import COMMAND
from tests.dayfly.demos import demo_command, demo_environment, is_alive, running_demo
from tests.foreign import need
from tests.processes import free_port, wait_until
from tests.programs import running

STOP_TIMEOUT_S = 60.0


def ask(url: str, path: str, body: str | None = None) -> Any:
    """Send one request to a node and return the decoded answer."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=20)
    with contextlib.closing(connection):
        connection.request("GET" if body is None else "POST", path, body, {"content-type": "text/plain"})
        return json.loads(connection.getresponse().read())


def raws(url: str) -> list[str]:
    """List the texts of all records on a node."""
    return [record["raw"] for record in ask(url, "/v1/records")["records"]]


def wait_gone(pids: list[int], timeout_s: float = STOP_TIMEOUT_S) -> None:
    """Wait until none of these processes is running."""
    wait_until(lambda: not any(map(is_alive, pids)), f"none of the processes {pids} is running", timeout_s)


def run(*arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a demo that ends without being stopped."""
    command = demo_command(free_port(count=8), *arguments)
    env = demo_environment() | environment
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60)


@pytest.mark.heavy
def test_three_nodes_find_each_other_and_a_record_reaches_the_last() -> None:
    """The third node lists what was posted to the first."""
    with running_demo() as demo:
        demo.wait_ready()
        urls = [demo.wait_for("up", name)["http"] for name in NAMES[:3]]
        assert all(ask(url, "/v1/node")["peers_up"] == 2 for url in urls)
        assert [peer["down_after_s"] for peer in ask(urls[0], "/v1/peers")["peers"]] == [10, 10]
        ask(urls[0], "/v1/records", "hello")
        wait_until(lambda: raws(urls[2]) == ["hello"], "the third node lists the record")
        assert demo.wait_for("status", "cedar", records=1)["of"] == 2
        assert ask(urls[0], "/v1/status")["warnings"] == []


@pytest.mark.heavy
def test_the_printed_lines_post_list_and_add_a_node():
    need("curl")
    with running_demo("-n", "1", "--ttl", "1h", "--multicast", "off") as demo:
        ready = demo.wait_for("ready")
        post, listing, _ = map(shlex.split, ready["try"])
        assert json.loads(subprocess.check_output(post))["msg"] == "ok"
        assert json.loads(subprocess.check_output(listing))["data_list"][0]["raw"] == "hello"
        with running(*COMMAND, "up", *shlex.split(ready["add"].partition(" up ")[2])) as added:
            added.wait_for("caught up")


@pytest.mark.heavy
def test_each_node_of_a_demo_keeps_its_records_in_a_directory_of_its_own(tmp_path: Path) -> None:
    """All nodes get the same setting from the environment, but each uses its own subdirectory."""
    with running_demo("-n", "2", DAYFLY_DATA_DIR=str(tmp_path)) as demo:
        urls = [demo.wait_for("up", name)["http"] for name in NAMES[:2]]
        paths = [ask(url, "/v1/node")["journal"]["path"] for url in urls]
        assert paths == [f"{tmp_path}/{name}/journal.sqlite" for name in NAMES[:2]]


@pytest.mark.heavy
def test_a_node_killed_and_started_by_hand_comes_back_as_itself() -> None:
    """The demo prints a command that starts the killed node again. It works from any folder."""
    with running_demo() as demo:
        demo.wait_ready()
        amber, birch = (demo.wait_for("up", name) for name in ("amber", "birch"))
        os.kill(birch["pid"], signal.SIGKILL)
        down = demo.wait_for("down", "birch")
        assert down["reason"] == "SIGKILL"
        ask(amber["http"], "/v1/records", "missed")
        demo.wait_for("notice", series="nodes/birch", raw="birch is down", tags="node-down")
        command = shlex.split(down["command"])
        by_hand = subprocess.Popen(command, cwd="/", env=demo_environment(), stderr=subprocess.DEVNULL)
        try:
            demo.wait_for("up", "birch", count=2)
            demo.wait_for("status", "birch", peers=2, records=3)
            assert demo.wait_for("caught-up", "birch")["records"] in (2, 3)  # The last notice may be pushed.
            back = demo.wait_for("notice", tags="recovered")["raw"]
            assert set(raws(birch["http"])) == {"missed", "birch is down", back}
            demo.process.send_signal(signal.SIGINT)
            assert demo.process.wait(STOP_TIMEOUT_S + 5) == 0
            assert demo.wait_for("stopped")["by_hand"] == ["birch"]
            assert is_alive(by_hand.pid), "the demo must not stop a node that it did not start"
            assert Path(ask(birch["http"], "/v1/node")["journal"]["path"]).exists()
        finally:
            by_hand.kill()
            by_hand.wait()
        wait_until(lambda: not demo.folders, "the data directories are deleted after the last node")


@pytest.mark.parametrize(
    "number",
    [
        signal.SIGINT,
        pytest.param(signal.SIGTERM, marks=pytest.mark.heavy),
        pytest.param(signal.SIGHUP, marks=pytest.mark.heavy),
    ],
)
@pytest.mark.heavy
def test_a_signal_to_stop_ends_every_node_and_is_success(number: signal.Signals) -> None:
    """A signal stops the demo with exit code 0 and ends all its nodes, even suspended ones."""
    with running_demo() as demo:
        pids = demo.wait_ready()
        os.kill(pids[1], signal.SIGSTOP)
        demo.process.send_signal(number)
        assert demo.process.wait(STOP_TIMEOUT_S + 5) == 0
        assert not any(map(is_alive, pids))
        assert demo.folders == []


@pytest.mark.heavy
def test_no_node_outlives_a_demo_that_is_killed() -> None:
    """If the demo is killed, its nodes notice that and stop."""
    with running_demo() as demo:
        pids = demo.wait_ready()
        assert demo.folders
        demo.process.kill()
        wait_gone(pids)
        wait_until(lambda: not demo.folders, "the logs and data directories are deleted")


@pytest.mark.heavy
def test_no_stopped_node_outlives_a_demo_that_is_killed() -> None:
    """A node that is suspended with SIGSTOP cannot notice that the demo has ended. It must be killed."""
    with running_demo() as demo:
        pids = demo.wait_ready()
        # ask for it by name, because the order in which nodes start varies
        cedar: int = demo.wait_for("up", "cedar")["pid"]
        os.kill(cedar, signal.SIGSTOP)
        demo.wait_for("silent", "cedar")
        demo.process.kill()
        wait_gone(pids)


@pytest.mark.heavy
def test_a_reader_that_leaves_ends_the_demo() -> None:
    """`dayfly demo | head` ends without an error and leaves no node behind."""
    command = demo_command(free_port(count=8), "--json")
    with subprocess.Popen(
        command, env=demo_environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as demo:
        assert demo.stdout is not None
        assert demo.stderr is not None
        pids: list[int] = []
        for line in demo.stdout:
            event = json.loads(line)
            if event["event"] == "up":
                pids.append(event["pid"])
            if event["event"] == "ready":
                break
        demo.stdout.close()
        # This makes the demo print a line, so it notices that nobody reads. It may have noticed already.
        with contextlib.suppress(ProcessLookupError):
            os.kill(pids[0], signal.SIGKILL)
        assert demo.wait(30) == 0
        assert demo.stderr.read() == ""
        assert len(set(pids)) == 3  # a node that was slow to answer is reported as up again
        assert not any(map(is_alive, pids))


@pytest.mark.heavy
def test_a_port_that_is_taken_is_skipped() -> None:
    """The demo reports the port that is in use and takes the next ones."""
    first = free_port(count=8)
    with socket.create_server(("127.0.0.1", first)), running_demo("-n", "2", first_port=first) as demo:
        demo.wait_ready()
        assert demo.wait_for("skipped")["port"] == first
        used = {e["http"] for e in demo.events("up")}
        assert used == {f"http://127.0.0.1:{first + 1}", f"http://127.0.0.1:{first + 2}"}


def test_lines_for_people_tell_what_to_try_and_how_to_bring_a_node_back() -> None:
    """The output says how to try the demo and how to restart a node. Each line begins with a node's name."""
    command = demo_command(first := free_port(count=8), "-n", "1", "--ttl", "60s")
    with subprocess.Popen(
        command, cwd="/", env=demo_environment(), stdout=subprocess.PIPE, text=True
    ) as demo:
        assert demo.stdout is not None
        lines: list[str] = []
        for line in demo.stdout:
            lines.append(line)
            if "start it again" in line:
                demo.send_signal(signal.SIGINT)
        text = "".join(lines)
        assert demo.wait(STOP_TIMEOUT_S + 5) == 0
    assert "1 node on this machine, records live 60s" in text
    assert f"demo  |   curl http://127.0.0.1:{first}/postNewData -d " in text, text
    assert "amber | to kill it: kill -9 " in text
    assert all(line[:8] in ("demo  | ", "amber | ") for line in lines)


@pytest.mark.heavy
def test_a_node_that_does_not_start_ends_the_demo_with_its_last_words(tmp_path: Path) -> None:
    """If a node fails to start, the demo prints the end of its log and stops the other nodes."""
    broken = (
        "import os, sys\nif 'cedar' in sys.orig_argv:\n    os.write(2, b'no luck today')\n    os._exit(7)\n"
    )
    (tmp_path / "sitecustomize.py").write_text(broken)
    # The demo puts its own folder at the front of PYTHONPATH and keeps the rest.
    with running_demo(PYTHONPATH=f"{demo_environment()['PYTHONPATH']}{os.pathsep}{tmp_path}") as demo:
        assert demo.process.wait(30) == 1
        assert "cedar did not start" in demo.errors
        assert "no luck today" in demo.errors
        assert demo.folders == [Path(demo.wait_for("start")["logs"])]
        assert not any(map(is_alive, demo.pids))


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (["-n", "0"], "0"),
        (["-n", "33"], "33"),
        (["-n", "100"], "100"),
        (["--http-port", "99999"], "99999"),
        (["--http-port", "65534"], "65534"),
        (["--ttl", "soon"], "'soon'"),
        (["--ttl", "8d"], "'8d'"),
        (["--sync-interval", "0s"], "'0s'"),
        (["--multicast", "10.0.0.1:1"], "'10.0.0.1:1'"),
        (["--cluster", ""], "name"),
    ],
    ids=" ".join,
)
@pytest.mark.heavy
def test_a_bad_value_is_refused_by_name(arguments: list[str], named: str) -> None:
    """If an option of `dayfly demo` is wrong, no node starts, and the message names the value."""
    ended = run(*arguments)
    assert ended.returncode == 2
    assert named in ended.stderr
    assert ended.stdout == ""


@pytest.mark.heavy
@pytest.mark.parametrize("name", ["DAYFLY_READ_TOKEN", "DAYFLY_HTTP_CERT"])
def test_a_demo_whose_nodes_could_not_be_asked_is_refused(name: str) -> None:
    """The demo sends its nodes requests without a token and over plain HTTP, so it refuses these settings."""
    ended = run(**{name: "x"})
    assert ended.returncode == 2
    assert f"remove the setting {name.removeprefix('DAYFLY_').lower().replace('_', '-')}" in ended.stderr


def test_as_many_nodes_as_there_are_names() -> None:
    """There are 32 node names, all different."""
    assert len(NAMES) == len(set(NAMES)) == 32


def test_ports_are_found_upward_to_the_very_last() -> None:
    """The search for free ports includes port 65535 and fails clearly when there are too few."""
    free, taken = free_ports(65_535, 1)
    assert (free, taken) == ([65_535], [])
    with pytest.raises(ValueError, match="only 1 ports from 65535 upward are free, but 2 are needed"):
        free_ports(65_535, 2)
