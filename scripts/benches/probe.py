"""Ask a node for something small again and again, and measure how long each answer takes.

  python probe.py PORT PATH

This asks every 5 ms over one keep-alive connection until standard input ends. Then it writes one line for
each answer: the time that it took, in milliseconds. It is a separate process, so that the program that loads
the node does not delay it.
"""

import subprocess
import sys
import time
from pathlib import Path
from select import select
from typing import Self

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from scripts.benches.nodes import Client

INTERVAL_S = 0.005


class Probe:
    """Run this module as a child process for the length of a `with` block."""

    def __init__(self, port: int, path: str = "/v1/records/probe") -> None:
        self._port = port
        self._path = path
        self.times_ms: list[float] = []

    def __enter__(self) -> Self:
        command = [sys.executable, __file__, str(self._port), self._path]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        self._process.stdout.readline()  # wait until it has begun
        return self

    def __exit__(self, *_: object) -> None:
        told, _errors = self._process.communicate()
        self.times_ms = [float(line) for line in told.split()]
        if self._process.returncode != 0 or not self.times_ms:
            raise AssertionError("the node answered no request of the probe")


def _run(port: int, path: str) -> None:
    client, times_ms = Client(port), list[float]()
    while True:
        start_s = time.perf_counter()
        client.send("GET", path)
        client.receive()
        times_ms.append((time.perf_counter() - start_s) * 1000)
        if len(times_ms) == 1:
            print("begun", flush=True)
        if select([sys.stdin], [], [], INTERVAL_S)[0] and len(times_ms) > 1:
            break
    print("\n".join(f"{t:.3f}" for t in times_ms[1:]))


if __name__ == "__main__":
    _run(int(sys.argv[1]), sys.argv[2])
