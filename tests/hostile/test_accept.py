"""A listener serves addresses in turn. Without file descriptors it keeps trying, and logs that rarely."""

import errno
import json
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest
import trio
from structlog.testing import capture_logs

from api.http.limits import HttpLimits
from api.http.server import accept_clients, listen_for_clients
from tests.api.rawhttp import eventually
from tests.processes import ROOT


@pytest.mark.parametrize(("spare_files", "position"), [(100, 1), (0, 21)])
async def test_a_single_client_passes_a_pool_if_there_are_files_to_spare(monkeypatch, spare_files, position):
    monkeypatch.setattr("api.http.server.STARTS_MAX", 1)
    served = []

    async def serve_one(stream):
        served.append(stream.socket.getpeername()[0])

    with listen_for_clients("127.0.0.1:0", HttpLimits()) as listener, ExitStack() as clients:
        for source in ["127.0.0.1"] * 21 + ["127.0.0.2"]:
            clients.enter_context(socket.create_connection(listener.getsockname(), 5, (source, 0)))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept_clients, listener, serve_one, nursery, lambda: spare_files)
            await eventually(lambda: len(served) == 22)
            nursery.cancel_scope.cancel()
    assert served.index("127.0.0.2") == position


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
