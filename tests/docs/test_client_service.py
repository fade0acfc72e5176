"""The FastAPI service of docs/client.md, under a real uvicorn."""

import re
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import pytest

from dayfly import Client
from tests.api.nodes import lone_node
from tests.processes import ROOT, free_port, wait_until

pytestmark = pytest.mark.heavy


def ask(port, method, path):
    with suppress(ConnectionError), closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path)
        return connection.getresponse().read().decode()


def test_two_instances_share_changes_and_flags_and_stop_while_their_node_is_silent(tmp_path):
    (code,) = re.findall(r"```py\n(.*?)```", (ROOT / "docs/client.md").read_text(), re.DOTALL)
    (tmp_path / "shop.py").write_text(code)
    with lone_node() as node, ExitStack() as stack:
        client = Client(node.url)
        client.set("app/flags/sale", "on")
        one, other = free_port(), free_port()
        servers = []
        for port in (one, other):
            command = [sys.executable, "-m", "uvicorn", "shop:app", "--port", str(port)]
            environment = {"NODES": node.url, "PYTHONPATH": str(ROOT)}
            server = subprocess.Popen(
                command, cwd=tmp_path, env=environment, stderr=subprocess.PIPE, text=True
            )
            servers.append(stack.enter_context(server))
            stack.callback(server.kill)
        wait_until(lambda: ask(one, "GET", "/") and ask(other, "GET", "/"), "both instances answer")

        ask(one, "PUT", "/prices/tea?cents=300")
        assert ask(other, "GET", "/prices/tea") == "150"
        client.retract_series("app/flags/sale")
        wait_until(lambda: ask(other, "GET", "/prices/tea") == "300", "the sale has ended")
        ask(one, "PUT", "/prices/tea?cents=400")
        wait_until(lambda: ask(other, "GET", "/prices/tea") == "400", "the cached price is dropped")

        node.signal(signal.SIGSTOP)
        for server, number in zip(servers, (signal.SIGINT, signal.SIGTERM), strict=True):
            server.send_signal(number)
            # The limit allows for a busy machine. A wait for the node would take 35 s.
            waited_s = wait_until(lambda: server.poll() is not None, "uvicorn has ended", 15)  # noqa: B023
            print(f"{number.name}: stopped after {waited_s:.2f} s")
            log = server.stderr.read()
            assert "Application shutdown complete" in log
            assert "Traceback" not in log
