"""Run `dayfly demo` as a process in tests, read its events and control it with signals."""

import contextlib
import json
import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path
from typing import Any

from tests.processes import ROOT, free_port, wait_until

Event = dict[str, Any]
START_TIMEOUT_S = 120.0


def is_alive(pid: int) -> bool:
    """Return whether a process is running. A zombie process is not."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    stat = Path(f"/proc/{pid}/stat")
    try:
        return stat.read_text().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return not Path("/proc/self").exists()  # without /proc, only the signal can tell


def demo_command(first_port: int, *options: str) -> list[str]:
    """Return the command for a demo with its own cluster name and multicast group.

    So demos that run at the same time do not connect to each other.
    """
    group = f"239.255.77.79:{free_port(socket.SOCK_DGRAM)}"
    meet = ["--cluster", f"test-{secrets.token_hex(4)}", "--multicast", group]
    return [sys.executable, "-P", "-m", "dayfly", "demo", "--http-port", str(first_port), *meet, *options]


def demo_environment(**more: str) -> dict[str, str]:
    """Return an environment without the DAYFLY_ settings of the person who runs the tests."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith("DAYFLY_")}
    return kept | {"PYTHONPATH": str(ROOT)} | more


class Demo:
    """A running `dayfly demo --json`."""

    def __init__(self, *options: str, first_port: int | None = None, **environment: str) -> None:
        self.first_port = free_port(count=8) if first_port is None else first_port
        self._folder = tempfile.TemporaryDirectory(prefix="dayfly-test-")
        self._output, self._errors = (Path(self._folder.name) / name for name in ("output", "errors"))
        with self._output.open("wb") as output, self._errors.open("wb") as errors:
            self.process = subprocess.Popen(
                demo_command(self.first_port, "--json", *options),
                cwd=self._folder.name,
                env=demo_environment(TMPDIR=self._folder.name, **environment),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
            )

    @property
    def errors(self) -> str:
        """Return what the demo wrote to standard error."""
        return self._errors.read_text()

    @property
    def folders(self) -> list[Path]:
        """Return the temporary folders of the demo and its nodes."""
        return list(Path(self._folder.name).glob("dayfly-*"))

    def events(self, kind: str, node: str | None = None) -> list[Event]:
        """Return the events of this kind so far, from one node or from all."""
        lines = self._output.read_text().splitlines(keepends=True)
        events: list[Event] = [json.loads(line) for line in lines if line.endswith("\n")]
        return [e for e in events if e["event"] == kind and node in (None, e["node"])]

    def wait_for(self, kind: str, node: str | None = None, *, count: int = 1, **fields: object) -> Event:
        """Wait for the `count`-th event of this kind with these fields, and return it."""

        def found() -> list[Event]:
            return [e for e in self.events(kind, node) if fields.items() <= e.items()]

        def enough() -> bool:
            assert len(found()) >= count or self.process.poll() is None, f"the demo ended: {self.errors}"
            return len(found()) >= count

        wait_until(
            enough, f"the demo reports {count} events {kind!r} of {node} with {fields}", START_TIMEOUT_S
        )
        return found()[count - 1]

    def wait_ready(self) -> list[int]:
        """Wait until all nodes are ready and connected. Return their process ids."""
        self.wait_for("ready")
        return self.pids

    @property
    def pids(self) -> list[int]:
        """Return the process ids of all nodes started so far, in the order in which they started."""
        return [e["pid"] for e in self.events("up") if e["pid"] is not None]

    def close(self) -> None:
        """Stop the demo, and kill any node that is left."""
        if self.process.poll() is None:
            self.process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                self.process.wait(10)
        self.process.kill()
        self.process.wait()
        for pid in self.pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._folder.cleanup()


@contextlib.contextmanager
def running_demo(*options: str, first_port: int | None = None, **environment: str) -> Generator[Demo]:
    """Run a demo until the block ends."""
    demo = Demo(*options, first_port=first_port, **environment)
    try:
        yield demo
    finally:
        demo.close()
