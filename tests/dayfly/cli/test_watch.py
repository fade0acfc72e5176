"""`dayfly watch`: printed records, commands, failures, the state file, and Ctrl-C."""

import json
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

from dayfly.bridges.sink import SinkRunner, run_command
from dayfly.client import ReceivedRecord
from dayfly.client.progress import Delivery
from dayfly.client.watching.state_file import STATE_BYTES_MAX
from node.delivery.sink import Sink
from tests.api.nodes import lone_node
from tests.dayfly.cli.watchers import watching
from tests.dayfly.commands import COMMAND, ENVIRONMENT, dayfly
from tests.dayfly.terminals import in_terminal
from tests.processes import NodeProcess, free_port, wait_until

TELL = ["sh", "-c", 'cat > "$0/$DAYFLY_SIZE.raw" && env | grep ^DAYFLY_ | sort > "$0/$DAYFLY_SIZE.env"']
NOTE = ["sh", "-c", 'echo "$DAYFLY_ID" >> "$0"']
NOTE_AND_FAIL = ["sh", "-c", 'echo "$DAYFLY_ID" >> "$0"; case $DAYFLY_ID in *bad) exit 3;; esac']


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node


def noted(file: Path) -> list[str]:
    """Return the ids that a test command has written to this file."""
    return file.read_text().split() if file.exists() else []


# --- lines ----------------------------------------------------------------------------------------------


@pytest.mark.heavy
def test_what_comes_from_now_on_is_a_line_each_until_ctrl_c(node: NodeProcess, tmp_path: Path) -> None:
    """`dayfly watch` prints a JSON line for each new record until Ctrl-C."""
    node.post("before", "line/0")
    with watching(tmp_path, tmp_path / "state", node, "--prefix", "line/") as it:
        node.post("hello", "line/1")
        node.post("other", "elsewhere/1")
        node.post("again", "line/2")
        wait_until(lambda: it.out.read_text().count("\n") == 2, "the command has printed two lines")
        assert it.stop() == 130
        lines = [json.loads(line) for line in it.out.read_text().splitlines()]
        assert [line["id"] for line in lines] == ["line/1", "line/2"]
        assert lines[0] | {"cursor": ""} == node.get("/v1/records/line/1") | {"cursor": ""}
        assert it.err.read_text() == ""


@pytest.mark.heavy
def test_a_watch_says_that_its_node_is_gone_and_when_it_is_back(tmp_path: Path) -> None:
    """Otherwise nobody could tell a quiet day from a dead node."""
    with lone_node() as node, watching(tmp_path, tmp_path / "state", node) as it:
        node.kill()
        wait_until(lambda: it.err.read_text().count("\n") == 1, "the command says that the node is gone")
        node.start()
        wait_until(lambda: it.err.read_text().count("\n") == 2, "the command says that the node is back")
        node.post("hello")
        wait_until(lambda: "hello" in it.out.read_text(), "the command prints the new record")
        assert it.err.read_text().splitlines() == [
            f"dayfly: no node answers at {node.url}; trying again",
            f"dayfly: {node.url} answers again",
        ]


@pytest.mark.heavy
def test_a_watch_that_cannot_start_says_why(node: NodeProcess, tmp_path: Path) -> None:
    """`dayfly watch` says why it cannot start, for example because its state file is damaged."""
    nobody = f"http://127.0.0.1:{free_port()}"
    assert dayfly("watch", "--node", nobody).code == 3
    assert dayfly("watch", "--node", node.url, "--", "no-such-command").code == 2
    assert dayfly("watch", "--node", node.url, "--since", "yesterday").code == 1
    unwritable = dayfly("watch", "--node", node.url, "--state", str(tmp_path / "none" / "state"))
    assert unwritable.code == 1
    assert "cannot write" in unwritable.err
    damaged = tmp_path / "state"
    largest = '{"cursors":{},"seen":""}'.ljust(STATE_BYTES_MAX)
    damaged.write_text(largest)
    # the file is accepted, but no node answers
    assert dayfly("watch", "--node", nobody, "--state", str(damaged)).code == 3
    for text in ("{", '{"cursors":{},"seen":"?"}', largest + " "):
        damaged.write_text(text)
        result = dayfly("watch", "--node", node.url, "--state", str(damaged))
        assert result.code == 1
        assert "cannot continue from" in result.err


# --- commands -------------------------------------------------------------------------------------------


def test_a_command_gets_raw_and_the_fields_and_no_shell(node: NodeProcess, tmp_path: Path) -> None:
    """The text of a record is data and never becomes part of a command line."""
    raw, id = "$(touch pwned); `x` \N{BUTTERFLY}\n", "cmd/$(touch pwned) ; é"
    with watching(tmp_path, tmp_path / "state", node, "--prefix", "cmd/", "--", *TELL, str(tmp_path)) as it:
        receipt = node.post(raw, id)
        told = tmp_path / f"{len(raw.encode())}.env"
        wait_until(lambda: told.exists() and "DAYFLY_TIME" in told.read_text(), "the command has run")
        assert it.stop(signal.SIGTERM) == 0
    assert (tmp_path / f"{len(raw.encode())}.raw").read_text() == raw
    assert dict(line.split("=", 1) for line in told.read_text().splitlines()) == {
        "DAYFLY_EVENT": "record",
        "DAYFLY_ID": id,
        "DAYFLY_TIME": str(receipt["time_stamp"]),
        "DAYFLY_EXPIRES": str(receipt["expires_at"]),
        "DAYFLY_SIGNATURE": receipt["signature"],
        "DAYFLY_DIGEST": receipt["digest"],
        "DAYFLY_SIZE": str(len(raw.encode())),
    }


@pytest.mark.heavy
def test_ctrl_c_at_a_terminal_lets_a_running_command_end(node: NodeProcess, tmp_path: Path) -> None:
    """After Ctrl-C, `dayfly watch` lets a running command finish, and its record counts as done."""
    begun, go_on, state = tmp_path / "begun", tmp_path / "go", tmp_path / "state"
    script = f"touch {begun}; while [ ! -e {go_on} ]; do sleep 0.01; done; echo done > {begun}"
    arguments = ["watch", "--node", node.url, "--since", "all", "--prefix", "tty/", "--state", str(state)]
    node.post("x", "tty/1")
    with in_terminal([*COMMAND, *arguments, "--", "sh", "-c", script], ENVIRONMENT) as terminal:
        wait_until(begun.exists, "the command runs")
        terminal.press("\x03")
        wait_until(lambda: "^C" in terminal.shown, "the terminal has sent the signal")
        go_on.touch()
        assert terminal.process.wait(30) == 130
    assert begun.read_text() == "done\n"
    with watching(tmp_path, state, node, "--prefix", "tty/") as it:
        node.post("x", "tty/2")
        wait_until(lambda: it.out.read_text().count("\n") == 1, "only the later record is printed")
        assert "tty/2" in it.out.read_text()


@pytest.mark.heavy
def test_a_command_that_fails_is_run_again_and_then_skipped(node: NodeProcess, tmp_path: Path) -> None:
    """If a command fails, `dayfly watch` runs it again and later skips the record.

    Other records wait meanwhile. After a restart, the skipped record is not tried again.
    """
    notes, state = tmp_path / "notes", tmp_path / "state"
    arguments = ("--prefix", "fail/", "--retries", "1", "--", *NOTE_AND_FAIL, str(notes))
    with watching(tmp_path, state, node, *arguments) as it:
        node.post("x", "fail/bad")
        node.post("x", "fail/good")
        wait_until(lambda: len(noted(notes)) == 3, "both records have been handled")
        assert it.stop() == 130
        said = it.err.read_text().splitlines()
    assert noted(notes) == ["fail/bad", "fail/bad", "fail/good"]
    failed = "dayfly: fail/bad: the command failed (exit code 3); "
    assert said == [failed + "trying again", failed + "the record is skipped"]
    with watching(tmp_path, state, node, *arguments) as it:
        node.post("x", "fail/next")
        wait_until(lambda: len(noted(notes)) == 4, "the next record has been handled")
    assert noted(notes)[3] == "fail/next"


@pytest.mark.heavy
def test_with_a_state_nothing_is_missed_over_a_kill(node: NodeProcess, tmp_path: Path) -> None:
    """After `dayfly watch` was killed, it continues with the records that it missed.

    Records in its state file are not handled again.
    """
    notes, state = tmp_path / "notes", tmp_path / "state"
    arguments = ("--prefix", "state/", "--", *NOTE, str(notes))
    with watching(tmp_path, state, node, *arguments) as it:
        for i in range(5):
            node.post("x", f"state/{i}")
        wait_until(lambda: len(noted(notes)) == 5, "five records have been handled")
        it.stop()
    for i in range(5, 10):
        node.post("x", f"state/{i}")
    with watching(tmp_path, state, node, *arguments) as it:
        wait_until(lambda: len(noted(notes)) >= 7, "more records have been handled")
        it.process.kill()
        it.process.wait()
    with watching(tmp_path, state, node, *arguments) as it:
        wait_until(lambda: len(set(noted(notes))) == 10, "all records have been handled")
        assert it.stop() == 130
    assert set(noted(notes)) == {f"state/{i}" for i in range(10)}
    assert noted(notes)[:5] == [f"state/{i}" for i in range(5)]
    assert not set(noted(notes)[5:]) & {f"state/{i}" for i in range(5)}


def ignore(record: ReceivedRecord, reason: str, skipped: bool) -> None:
    """Ignore a failure."""


def delivery(id: str) -> Delivery:
    """Return a record for which the command must run."""
    return Delivery(ReceivedRecord(id, "x", "", 0, 1, "", 1, ""), "http://a", id)


@pytest.mark.heavy
async def test_no_more_run_at_once_than_asked_for(tmp_path: Path) -> None:
    """If the command is slow, the client reads more slowly, so that memory does not fill."""
    running = (
        'mkdir "$0/run.$$"; ls "$0" | grep -c ^run >> "$0/counts"; '
        # The first three wait for each other, because one could end before the third has started.
        'until [ $(wc -l < "$0/counts") -ge 3 ]; do sleep 0.01; done; '
        'sleep 0.05; rmdir "$0/run.$$"'
    )
    done: list[Delivery] = []
    runner = SinkRunner(
        Sink(partial(run_command, ["sh", "-c", running, str(tmp_path)]), parallel=3), done.append, ignore
    )
    batches = [[delivery(f"{i}") for i in range(12)], []]

    async def next_batch() -> list[Delivery]:
        return batches.pop(0)

    with trio.fail_after(60):
        await runner.run(next_batch)
    counts = [int(count) for count in (tmp_path / "counts").read_text().split()]
    assert (len(done), max(counts)) == (12, 3)


@pytest.mark.heavy
async def test_a_stop_waits_for_running_commands(tmp_path: Path) -> None:
    """When `dayfly watch` stops, it waits for running commands.

    If one of them fails, it runs again after the next start.
    """
    done: list[Delivery] = []
    failed: list[str] = []
    wait = 'touch "$0/$DAYFLY_ID"; while [ ! -e "$0/go" ]; do sleep 0.01; done; [ "$DAYFLY_ID" = good ]'
    command = Sink(partial(run_command, ["sh", "-c", wait, str(tmp_path)]), parallel=2)
    runner = SinkRunner(command, done.append, lambda record, reason, skipped: failed.append(record.id))
    batches = [[delivery("good"), delivery("bad"), delivery("never")]]

    async def next_batch() -> list[Delivery]:
        if not batches:
            await trio.sleep_forever()
        return batches.pop(0)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(runner.run, next_batch)
        with trio.fail_after(20):
            while not ((tmp_path / "good").exists() and (tmp_path / "bad").exists()):  # noqa: ASYNC110
                await trio.sleep(0.01)
        runner.stop()
        (tmp_path / "go").touch()
    assert ([d.cursor for d in done], failed) == (["good"], [])
    assert not (tmp_path / "never").exists()


@pytest.mark.heavy
def test_a_resumed_watch_delivers_nothing_from_before_its_start(tmp_path: Path) -> None:
    state = tmp_path / "state"
    with lone_node("--data-dir", str(tmp_path / "data")) as node:
        node.post("zero")
        with watching(tmp_path, state, node) as watch:
            watch.stop()
        node.process.terminate()
        node.process.wait()
        node.start()
        wait_until(lambda: node.answers, "the node is back")
        with watching(tmp_path, state, node) as watch:
            node.post("one")
            wait_until(lambda: '"one"' in watch.out.read_text(), "the new record is printed")
            assert "zero" not in watch.out.read_text()
