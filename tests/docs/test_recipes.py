"""Run each recipe of `docs/integrations.md` with the real program. Only addresses are replaced."""

import json
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.bridges.nats_servers import nats_servers
from tests.dayfly.commands import COMMAND
from tests.docs.pages import examples
from tests.docs.recipes import PAGE, call, recipe, wait_for_record
from tests.foreign import need
from tests.processes import NodeProcess, free_port, wait_until
from tests.programs import Program, hook, running, wait_for_port

pytestmark = pytest.mark.heavy

TEXT = 'the "door" is öpen'


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    with lone_node() as node:
        node.post(TEXT, "alerts/1")
        yield node


def shell(
    node: NodeProcess, lines: str, *before: object, **environment: str
) -> AbstractContextManager[Program]:
    """Run lines side by side. A watch begins before the record of the fixture."""
    jobs = lines.replace("dayfly watch", "dayfly watch --since all").replace("\n", " &\n")
    script = f'dayfly() {{ {shlex.join(COMMAND)} "$@"; }}\n{jobs}wait'
    return running(*before, "sh", "-c", script, port=0, DAYFLY_NODE=node.url, **environment)


def test_mosquitto(node: NodeProcess) -> None:
    need("mosquitto_sub", "mosquitto_pub")
    port = free_port()
    with (
        running("mosquitto", "-v", "-p", port, port=port) as broker,
        running("mosquitto_sub", "-p", port, "-t", "alerts") as listener,
    ):
        broker.wait_for("SUBACK")
        call("mosquitto_pub", "-p", port, "-t", "sensors/a", "-r", "-m", "hello")
        with shell(node, recipe("mosquitto", {"1883": port})):
            listener.wait_for(TEXT)
            wait_for_record(node, "sensors/")


def test_journald(node: NodeProcess) -> None:
    need("/lib/systemd/systemd-journald", "unshare", "nsenter")
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("a journal of its own needs root")
    own = """mount -t tmpfs none /run && mount -t tmpfs none /var/log || exit
        systemd-id128 new > /run/id && mount --bind /run/id /etc/machine-id
        /lib/systemd/systemd-journald &
        until systemd-cat -t dayfly echo begun && journalctl -t dayfly | grep -q begun; do sleep 0.1; done
        journalctl -f -o cat -t dayfly"""
    with running("unshare", "--mount", "sh", "-c", own) as journal:
        journal.wait_for("begun")
        inside = ("nsenter", "--mount", "--target", journal.process.pid)
        call(*inside, "systemd-cat", "-t", "backup", "echo", "hello")
        with shell(node, recipe("journald", {}), *inside):
            journal.wait_for(TEXT)
            wait_for_record(node, "backup/")


def test_syslog(node: NodeProcess) -> None:
    need("logger")
    ours, theirs = free_port(), free_port()
    with (
        running("socat", "-u", f"TCP-LISTEN:{theirs},bind=127.0.0.1,fork", "-", port=theirs) as server,
        shell(node, recipe("syslog", {"5514": ours, "601": theirs})),
    ):
        wait_for_port(ours)
        call("logger", "--server", "127.0.0.1", "--port", ours, "--tcp", "hello")
        server.wait_for(TEXT)
        wait_for_record(node, "syslog/")


def test_slack(node: NodeProcess) -> None:
    """Slack itself cannot run here, so this checks only the request."""
    need("jq", "curl")
    with hook() as (url, requests), shell(node, recipe("Slack", {}), SLACK_URL=url):
        wait_until(lambda: bool(requests), "it went out")
    assert (requests[0][0]["Content-Type"], json.loads(requests[0][1])) == (
        "application/json",
        {"text": TEXT},
    )


def test_ntfy(node: NodeProcess) -> None:
    need("curl")
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    lines = recipe("ntfy", {"https://ntfy.example": url, "/raw": "/raw?since=all"})
    with running("ntfy", "serve", "--listen-http", f"127.0.0.1:{port}", port=port):
        call("curl", "-sd", "hello", f"{url}/phone")
        with shell(node, lines), running("curl", "-sN", f"{url}/alerts/raw?since=all") as phone:
            phone.wait_for(TEXT)
            wait_for_record(node, "phone/")


def test_nats(node, tmp_path):
    """NATS's own command is not installed, so the test creates the stream through the API."""
    *_, create, bridge = recipe("When you outgrow Dayfly", {}).splitlines()
    line = f"cd {tmp_path}; {bridge} --since all\n"
    with nats_servers(tmp_path) as servers:
        line = line.replace("nats://localhost", servers.url)
        with shell(node, line) as refused:
            refused.wait_for(create)
        servers.stream(subjects=shlex.split(create)[5].split(","))
        node.post(TEXT, "orders/eu/17")
        with shell(node, line):
            wait_until(servers.count, "the stream has the record")
            assert servers.messages()[0].subject == "orders.eu"
            servers.publish("orders.paid", b"hello")
            wait_for_record(node, "orders/paid/")


def test_one_of_two_watchers_acts(installed, tmp_path):
    """The first watcher may need more than 5 s to start and act, so the test ends the second one's delay."""
    sleep = 'until [ "$1" = 0 ] || [ -e over ]; do /bin/sleep 0.05; done'
    for name, line in (("page", "echo $DELAY >> paged"), ("sleep", f'touch "slept-$1"; {sleep}')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    (line,) = [example.code for example in examples(PAGE) if "DELAY" in example.code]
    first = f"cd {tmp_path}; " + line.replace("watch", "watch --since all")
    with lone_node() as node:
        node.post("fire", "alerts/1")
        environment = {"PATH": f"{tmp_path}:{installed.environment['PATH']}", "DAYFLY_NODE": node.url}
        with (
            running("sh", "-c", first, port=0, **environment),
            running("sh", "-c", first.replace("DELAY=0", "DELAY=5"), port=0, **environment) as second,
        ):
            wait_until((tmp_path / "slept-5").exists, "the second watcher waits")
            wait_until(lambda: node.ask("GET", "/v1/records/done/alerts/1").status == 200, "the first acts")
            (tmp_path / "over").touch()
            second.wait_for("ok")
    assert (tmp_path / "paged").read_text() == "0\n"
