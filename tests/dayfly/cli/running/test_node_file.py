"""The file by which local commands find a running node."""

import shutil
import signal

import pytest

from dayfly.running.local import LocalNode, nodes_folder, registered, running_nodes
from node.settings.folders import state_folder
from tests.api.nodes import lone_node
from tests.dayfly.cli.login_home import home, run  # noqa: F401 - `home` is an autouse fixture
from tests.processes import wait_until
from tests.storage.journal.disk import fill
from tests.system.durable import small_disk  # noqa: F401 - a fixture


@pytest.mark.heavy
def test_a_node_writes_its_lost_file_again():
    with lone_node("--private") as node:
        before = running_nodes()
        shutil.rmtree(nodes_folder())
        wait_until(lambda: running_nodes() == before, "the file is back")
        assert run("post", "a", "--node", node.url).exit_code == 0
        node.process.send_signal(signal.SIGTERM)
        node.process.wait()
        assert list(nodes_folder().iterdir()) == []


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGKILL])
def test_commands_reach_their_node_after_restarts_on_a_full_disk(small_disk, monkeypatch, stop):  # noqa: F811
    monkeypatch.setenv("XDG_STATE_HOME", str(small_disk / "state"))
    with lone_node("--private", "--data-dir", str(small_disk / "data")) as node:
        assert run("expect", "job", "--within", "1h", "--define", "--node", node.url).exit_code == 0
        for turn in range(2):
            node.signal(stop)
            node.process.wait()
            assert running_nodes() == []
            fill(small_disk / f"filler-{turn}")
            node.start().wait_ready()
            assert run("list", "--node", node.url).exit_code == 0
        assert "the report counts" in run("expect", "job", "--within", "1h", "--node", node.url).stderr


def test_a_spare_file_has_no_secret_and_is_used_again():
    with registered(LocalNode(1, "a", "a long name", 1, "http://127.0.0.1:1", "secret")):
        pass
    (spare,) = state_folder().glob("*.spare")
    assert spare.read_bytes().isspace()
    spare.chmod(0o644)
    with registered(second := LocalNode(1, "b", "b", 1, "http://127.0.0.1:1", "other")):
        assert (running_nodes(), spare.exists()) == ([second], False)
