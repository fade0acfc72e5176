"""Follow records over HTTPS with the Python client and with `dayfly watch` while the node restarts."""

import contextlib
import json
import os
import re
import signal
import subprocess
import threading
from collections.abc import Generator
from pathlib import Path

import pytest

from dayfly.client import Client, NodeUnreachable
from dayfly.client.progress import Seen
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.processes import ROOT, NodeProcess, wait_until

ENDS = [signal.SIGKILL, signal.SIGTERM] if os.environ.get("DAYFLY_TEST_LONG") else [signal.SIGKILL]


@contextlib.contextmanager
def watch_command(out: Path, *arguments: str) -> Generator[subprocess.Popen[bytes]]:
    """Run `dayfly watch` and append all its output to `out`."""
    with out.open("ab") as said:
        process = subprocess.Popen(
            [*COMMAND, "watch", *arguments], cwd=ROOT, env=ENVIRONMENT, stdout=said, stderr=said
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def shown(out: Path) -> list[str]:
    """Return the ids in all complete lines of output.

    Fail if a line is not a record, and does not say either whether the node answers.
    """
    whole = out.read_text().rpartition("\n")[0]
    records = [line for line in whole.splitlines() if not re.match("dayfly: .* answers? ", line)]
    return [json.loads(line)["id"] for line in records]


def saved(state: Path) -> int:
    """Return how many records a state file has. A watch that stops before it notes one prints it again."""
    seen = Seen()
    seen.restore(json.loads(state.read_text())["seen"])
    return len(seen)


def restart(node: NodeProcess, number: int, client: Client) -> None:
    """Stop the node with a signal, start it again, and wait until it answers."""
    node.signal(number)
    assert node.process is not None
    node.process.wait(60)
    node.start()

    def answers() -> bool:
        with contextlib.suppress(NodeUnreachable):
            return "name" in client.show("/v1/node")
        return False

    wait_until(answers, "the node answers again")


@pytest.mark.heavy
def test_over_https_a_watch_outlives_the_restarts_of_its_node(tmp_path: Path) -> None:
    """A watch over HTTPS gets every record exactly once, even if the node or the command restarts."""
    certificate, key = make_certificate(tmp_path)
    out, state = tmp_path / "out", tmp_path / "state"
    https = ("--http-cert", str(certificate), "--http-key", str(key), "--data-dir", str(tmp_path / "data"))
    with lone_node(*https, tls=True) as node:
        url = f"https://127.0.0.1:{node.port}"
        arguments = ("--node", url, "--ca", str(certificate), "--state", str(state))
        client, ids, posted = Client(url, ca=certificate), list[str](), list[str]()

        def post() -> None:
            for _ in range(5):
                posted.append(client.post("x", id=f"tls/{len(posted)}").id)

        watch = client.watch()

        def follow() -> None:
            for record in watch:
                ids.append(record.id)  # not all at once, because the test reads the list meanwhile

        follower = threading.Thread(target=follow)
        follower.start()
        try:
            with watch_command(out, *arguments) as command:
                wait_until(
                    lambda: bool(watch.state().cursors) and state.exists(), "both watches have a state"
                )
                wait_until(lambda: url in state.read_text(), "the command follows the node")
                for end in ENDS:
                    post()
                    wait_until(
                        lambda: ids == posted and shown(out) == posted, "both watches have all records"
                    )
                    restart(node, end, client)
                post()
                wait_until(
                    lambda: ids == posted and shown(out) == posted, "both watches have all records again"
                )
                wait_until(lambda: saved(state) == len(posted), "the command has saved its state")
                command.send_signal(signal.SIGTERM)
                assert command.wait(60) == 0
        finally:
            watch.close()
            follower.join(20)
        post()
        with watch_command(out, *arguments), client.watch(resume=watch.state()) as later:
            assert [next(later).id for _ in range(5)] == posted[-5:]
            wait_until(lambda: shown(out) == posted, "the command has the records that it missed")
        assert ids == posted[:-5]
