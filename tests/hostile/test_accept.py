"""A listener without file descriptors keeps trying, and does not fill the log."""

import errno
import json
import socket
import subprocess
import sys

import pytest
import trio
from structlog.testing import capture_logs

from api.http.server import accept_clients
from tests.processes import ROOT


class Exhausted(socket.socket):
    tries = 0

    def accept(self):
        self.tries += 1
        raise OSError(errno.EMFILE, "Too many open files")


async def test_a_lack_of_descriptors_is_logged_once_a_minute(autojump_clock):
    with Exhausted() as listener, capture_logs() as lines:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        with socket.create_connection(listener.getsockname()), trio.move_on_after(90):
            async with trio.open_nursery() as nursery:
                await accept_clients(listener, trio.aclose_forcefully, nursery)
    assert listener.tries > 800
    assert [line["reason"] for line in lines] == ["Too many open files"] * 2


PEER_PORT = """
import errno, trio, trio.testing
from node.process.logs import logging_to_stderr

class Exhausted(trio.abc.Listener):
    async def accept(self):
        raise OSError(errno.EMFILE, "Too many open files")

    async def aclose(self):
        pass

async def main():
    with trio.move_on_after(5):
        await trio.serve_listeners(trio.aclose_forcefully, [Exhausted()])

with logging_to_stderr("json", "info"):
    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
"""


@pytest.mark.heavy
def test_trio_logs_it_only_once_for_the_peer_port():
    ended = subprocess.run([sys.executable, "-c", PEER_PORT], cwd=ROOT, capture_output=True, check=True)
    assert ["EMFILE" in json.loads(line)["event"] for line in ended.stderr.splitlines()] == [True]
