"""The file by which local commands find a running node."""

import shutil
import signal

import pytest

from dayfly.running.local import nodes_folder, running_nodes
from tests.api.nodes import lone_node
from tests.dayfly.cli.login_home import home, run  # noqa: F401 - `home` is an autouse fixture
from tests.processes import wait_until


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
