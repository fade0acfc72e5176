"""What each kind of command advises if no node answers. Only a refused connection calls for a new node."""

import socket
import threading
from contextlib import contextmanager, suppress

import pytest

from cluster.system import NO_LINGER
from dayfly.client import Client, NodeUnreachable
from dayfly.running.local import LocalNode, registered
from node.http_client.advice import ANY_ADVICE, RESET_ADVICE, START_ADVICE, TIMEOUT_ADVICE
from tests.dayfly.cli.login_home import home, run  # noqa: F401 - `home` is an autouse fixture
from tests.dayfly.commands import ENVIRONMENT, Result
from tests.forked import run_forked
from tests.processes import ROOT, free_port

ADVICE = {"refused": START_ADVICE, "timeout": TIMEOUT_ADVICE, "reset": RESET_ADVICE}


@contextmanager
def failing(cause):
    """Yield the address of a server whose requests fail in this way."""

    def reset_all():
        with suppress(OSError):
            while True:
                with server.accept()[0] as connection:
                    connection.recv(65536)
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)

    if cause == "refused":
        yield f"127.0.0.1:{free_port()}"
        return
    with socket.create_server(("127.0.0.1", 0)) as server:
        if cause == "reset":
            threading.Thread(target=reset_all, daemon=True).start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        server.shutdown(socket.SHUT_RDWR)


def limit_s(cause):
    return 0.1 if cause == "timeout" else 30


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("cause", ADVICE)
def test_the_client(cause, scheme):
    with failing(cause) as address, pytest.raises(NodeUnreachable) as caught:
        Client(f"{scheme}://{address}", timeout_s=limit_s(cause)).post("a")
    assert str(caught.value).startswith(f"no node answers at {scheme}://{address} (")
    assert str(caught.value).endswith(f"){ADVICE[cause]}")


@pytest.mark.parametrize(
    ("cause", "fix"), {"refused": "dayfly up", "timeout": "frozen", "reset": "log"}.items()
)
def test_doctor(cause, fix):
    constants = {"dayfly.cli.doctor.doctor.HTTP_TIMEOUT_S": limit_s(cause)}
    with failing(cause) as address:
        command = ["doctor", "--no-multicast", "--node", address]
        result = Result(
            run_forked(command, input=b"", cwd=ROOT, env=ENVIRONMENT, timeout=60, constants=constants)
        )
    line = result.out.splitlines()[0]
    assert (result.code, fix in line, "dayfly up" in line) == (3, True, cause == "refused")
    assert not ANY_ADVICE.search(line)


@pytest.mark.parametrize("cause", ["timeout", "reset"])
def test_health(cause, monkeypatch):
    monkeypatch.setattr("dayfly.cli.health.RESPONSE_S_MAX", limit_s(cause))
    with failing(cause) as address:
        result = run("health", "--http", address)
    assert (result.exit_code, ANY_ADVICE.findall(result.stderr)) == (3, [ADVICE[cause]])


def test_a_command_whose_own_node_resets_it():
    with (
        failing("reset") as address,
        registered(LocalNode(1, "a", "a", 1, f"http://{address}", "secret", private=True)),
    ):
        result = run("list", "--node", address)
    assert (result.exit_code, ANY_ADVICE.findall(result.stderr)) == (3, [RESET_ADVICE])
