"""Run `dayfly watch` in a process of its own."""

import signal
import subprocess
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

from tests.dayfly.commands import ENVIRONMENT
from tests.forked import Forked
from tests.processes import ROOT, NodeProcess, wait_until


class Watching:
    """A running `dayfly watch`. `out` and `err` are files with its output."""

    def __init__(self, process: subprocess.Popen[bytes], out: Path, err: Path) -> None:
        self.process = process
        self.out = out
        self.err = err

    def stop(self, number: int = signal.SIGINT) -> int:
        """Send a signal to the command and return its exit code. It must not print a traceback."""
        self.process.send_signal(number)
        code = self.process.wait(20)
        assert "Traceback" not in self.err.read_text()
        return code


@contextmanager
def watching(folder: Path, state: Path, node: NodeProcess, *arguments: str) -> Generator[Watching]:
    """Start the command and wait until it follows the node and has written its state file."""
    opened = followers(node)
    out, err = folder / "out", folder / "err"
    with out.open("wb") as stdout, err.open("wb") as stderr:
        process = Forked(
            ["watch", "--node", node.url, "--state", str(state), *arguments],
            cwd=ROOT,
            env=ENVIRONMENT,
            stdout=stdout,
            stderr=stderr,
        )
    try:
        wait_until(lambda: followers(node) > opened, "the command follows the node")
        wait_until(
            lambda: state.exists() and node.url in state.read_text(), "the command has written its state"
        )
        yield Watching(process, out, err)
    finally:
        process.kill()
        process.wait()


def followers(node: NodeProcess) -> int:
    """Return how many feeds the node has opened since it started."""
    return sum(node.get("/v1/node")["feeds"]["opened"].values())
