"""A service manager learns when a node is ready and when it stops, and SIGHUP does not stop the node."""

import signal
import socket
from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.processes import START_TIMEOUT_S


@pytest.mark.heavy
@pytest.mark.parametrize("abstract", [False, True])
def test_the_service_manager_learns_what_the_node_does(
    abstract: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node says that it is ready only when `/readyz` says so, too. Both kinds of sockets work."""
    path = f"{'@' if abstract else ''}{tmp_path}/notify"
    monkeypatch.setenv("NOTIFY_SOCKET", path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path.replace("@", "\0"))
        manager.settimeout(START_TIMEOUT_S)
        with lone_node() as node:
            assert manager.recv(100) == b"READY=1"
            assert node.answers
            node.signal(signal.SIGHUP)  # `systemctl reload` often sends this
            node.wait_logged("nothing to reload")
            assert node.answers
            node.signal(signal.SIGTERM)
            assert manager.recv(100) == b"STOPPING=1"
            assert node.process is not None
            assert node.process.wait(60) == 0


def test_a_node_works_without_its_service_manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If nobody listens on the socket, the node logs a warning and goes on."""
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nobody"))
    with lone_node() as node:
        node.wait_logged("cannot send to NOTIFY_SOCKET")
        assert node.answers
