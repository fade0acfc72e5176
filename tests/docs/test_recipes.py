"""Run each recipe of `docs/integrations.md` with the real program. Only addresses are replaced."""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.bridges.nats_servers import nats_servers
from tests.dayfly.commands import COMMAND
from tests.docs.recipes import call, recipe, wait_for_record
from tests.foreign import need
from tests.processes import NodeProcess, wait_until
from tests.programs import Program, running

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
