"""A bridge or encoder ends with 1 when a library stops working for it. Each test plants a bug."""

import subprocess
import sys
from contextlib import contextmanager

import pytest

from dayfly.client import Client
from tests.api.nodes import lone_node
from tests.dayfly.bridges.mqtt_brokers import broker, publish, texts
from tests.dayfly.bridges.nats_servers import nats_servers
from tests.dayfly.commands import ENVIRONMENT
from tests.processes import free_port, wait_until
from tests.programs import Program
from tests.rabbit import needs_rabbit, rabbit

# The method raises at the first calls whose arguments contain the word "bug".
WITH_A_BUG = """
import pkgutil, sys
from dayfly.__main__ import main

owner, name, left = pkgutil.resolve_name(sys.argv.pop(1)), sys.argv.pop(1), int(sys.argv.pop(1))
method = getattr(owner, name)

def planted(self, *arguments):
    global left
    if left and ("bug" in repr(arguments) or "bug" in repr(getattr(self, "_in_packet", ""))):
        left -= 1
        raise LookupError("a planted fault")
    return method(self, *arguments)

setattr(owner, name, planted)
main()
"""


@pytest.fixture
def node():
    with lone_node() as node:
        yield node


@pytest.fixture
def start(node, tmp_path):
    @contextmanager
    def start(owner, method, *words, faults=1):
        command = [sys.executable, "-c", WITH_A_BUG, owner, method, str(faults), *words, "--node", node.url]
        log = tmp_path / "log"
        with log.open("wb") as output, subprocess.Popen(command, env=ENVIRONMENT, stderr=output) as process:
            try:
                program = Program(process, log)
                program.wait_for("Ctrl-C stops")
                yield program
            finally:
                process.kill()

    return start


def assert_ends(program):
    assert program.process.wait(60) == 1
    last_line = program.log.read_text().splitlines()[-1]
    assert "has died of LookupError('a planted fault'), so the command ends" in last_line


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("ways", [(), ("--in",)], ids=["both", "in"])
def test_the_mqtt_bridge_ends_with_the_thread_of_paho(start, tmp_path, ways):
    port = free_port()
    words = ("bridge", f"mqtt://127.0.0.1:{port}", "--topic", "a/#", *ways)
    with broker(tmp_path, port), start("paho.mqtt.client:Client", "_handle_publish", *words) as bridge:
        publish(port, "a", b"bug")
        assert_ends(bridge)


@pytest.mark.heavy
def test_the_nats_bridge_replaces_a_reader_that_dies_once(start, node, tmp_path):
    with nats_servers(tmp_path) as servers:
        servers.stream()
        with start("nats.protocol.parser:Parser", "parse", "bridge", servers.url, "--topic", "a/#") as bridge:
            servers.publish("a.b", b"bug")
            wait_until(lambda: texts(node, "a/") == ["bug"], "the message comes again")
            Client(node.url).post("out", id="a/1")
            wait_until(lambda: servers.count() == 2, "a record goes out")
            assert bridge.process.poll() is None


@pytest.mark.heavy
def test_the_nats_bridge_ends_if_the_next_reader_dies_too(start, tmp_path):
    with nats_servers(tmp_path) as servers:
        servers.stream()
        words = ("bridge", servers.url, "--topic", "a/#")
        with start("nats.protocol.parser:Parser", "parse", *words, faults=2) as bridge:
            servers.publish("a.b", b"bug")
            assert_ends(bridge)


class TestEncoder:
    pytestmark = needs_rabbit

    def test_it_ends_with_the_thread_of_a_message(self, start, tmp_path):
        with (
            rabbit(tmp_path) as server,
            start("dayfly.bridges.encoder.disk_budget:DiskBudget", "share", "encoder", server.url) as encoder,
        ):
            server.send({"file_path": "bug.mp4"})
            assert_ends(encoder)
            wait_until(lambda: server.count("videos") == 1, "the message is back in its queue")
