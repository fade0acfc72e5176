"""`dayfly watch --state` with more records than the state file itself holds."""

import json

import pytest

from dayfly.client.progress import SAVED_MAX
from tests.api.nodes import lone_node
from tests.dayfly.cli.watchers import watching
from tests.processes import wait_until


@pytest.mark.heavy
def test_nothing_comes_again_after_the_node_has_restarted(tmp_path):
    state, count = tmp_path / "state", SAVED_MAX + 500

    def printed_until(id):
        node.post("x", id)
        with watching(tmp_path, state, node, "--json", "--since", "all") as watch:
            wait_until(lambda: f'"{id}"' in watch.out.read_text(), "the last record is printed")
            # A record that is being printed at the signal would come again.
            cursor = json.loads(watch.out.read_text().splitlines()[-1])["cursor"]
            wait_until(lambda: cursor in state.read_text(), "the last record is saved")
            watch.stop()
            return len(watch.out.read_text().splitlines())

    with lone_node("--data-dir", str(tmp_path / "data")) as node:
        node.post_batch(["x"] * count, "old")
        assert printed_until("first") == count + 1
        node.kill()
        node.start().wait_ready()
        assert printed_until("second") == 1
        state.unlink()  # to start again
        assert printed_until("third") == count + 3
