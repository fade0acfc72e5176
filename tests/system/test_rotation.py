"""Test that a cluster key can be replaced while the cluster runs and clients post. No record is lost, and no
post is refused.

With `DAYFLY_TEST_LONG=1` the test uses five nodes and 200 posts a second instead of three nodes and 40 posts.
"""

import os
import signal
import time
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path

import pytest

from cluster.keys.cluster_key import ClusterKey
from tests.background import Background
from tests.processes import NodeProcess, cluster, wait_until

LONG = os.environ.get("DAYFLY_TEST_LONG", "") not in ("", "0")
NODES = 5 if LONG else 3
POSTERS = 4
POSTS_PER_S = 50 if LONG else 10
"""Rate of each thread that posts. In the long form all threads together post 200 records a second."""

STEP_S = 10.0 if LONG else 0.3
"""Pause between two steps, in which clients post."""

OLD, NEW = ClusterKey(b"o" * 32), ClusterKey(b"n" * 32)


class Poster(Background):
    """Post to all nodes in turn at a steady rate, until stopped."""

    def __init__(self, nodes: list[NodeProcess]) -> None:
        super().__init__()
        self._nodes = nodes
        self.answers: list[int] = []

    def run(self) -> None:
        """Post records. If a post raises an exception, count it as status 0."""
        next_s = time.monotonic()
        for number, node in enumerate(cycle(self._nodes)):
            if self.over.is_set():
                return
            try:
                answer = node.ask("POST", "/v1/records", f"{number}", content_type="text/plain")
                self.answers.append(answer.status)
            except OSError:
                self.answers.append(0)
            next_s += 1 / POSTS_PER_S
            time.sleep(max(next_s - time.monotonic(), 0))


def write_keys(path: Path, *keys: ClusterKey) -> None:
    """Replace a key file in one step, readable only by its owner, as the tools of an operator do."""
    new = path.with_suffix(".new")
    new.touch(0o600)
    new.write_text("".join(f"{key.line}\n" for key in keys))
    new.replace(path)


def turn(node: NodeProcess, path: Path, *keys: ClusterKey) -> None:
    """Write these keys for one node, and wait until the node uses them."""
    write_keys(path, *keys)
    node.signal(signal.SIGHUP)
    names = [key.fingerprint for key in keys]
    wait_until(
        lambda: node.get("/v1/node")["link_keys"]["accepted"] == names, f"{node.port} uses the new key file"
    )


def all_on(node: NodeProcess, key: ClusterKey) -> bool:
    """Return whether a node is linked with all others, and all these links use `key`."""
    return [p["key"] for p in node.peers] == [key.fingerprint] * (NODES - 1)


@pytest.mark.heavy
@pytest.mark.timeout(180)
def test_a_key_is_replaced_under_load_and_nothing_is_lost(tmp_path: Path) -> None:
    """The new key is added on each node, then used first, then the old key is removed. All posts must
    succeed, and every node must hold all records."""
    with cluster() as made:
        files = [tmp_path / f"{i}.key" for i in range(NODES)]
        for file in files:
            write_keys(file, OLD)
            made.add("--key-file", str(file))
        made.wait_linked()
        assert all(all_on(node, OLD) for node in made.nodes)
        with ExitStack() as stack:
            posters = [stack.enter_context(Poster(made.nodes)) for _ in range(POSTERS)]
            for keys in ((OLD, NEW), (NEW, OLD)):
                for node, file in zip(made.nodes, files, strict=True):
                    turn(node, file, *keys)
                time.sleep(STEP_S)  # clients post meanwhile; existing links stay up
                assert all(all_on(node, OLD) for node in made.nodes)
            for node, file in zip(made.nodes, files, strict=True):
                turn(node, file, NEW)
            for node in made.nodes:
                wait_until(lambda node=node: all_on(node, NEW), f"all links of {node.port} use the new key")
            time.sleep(STEP_S)
            wait_until(lambda: sum(len(poster.answers) for poster in posters) > 20, "many posts are answered")
        answers = [status for poster in posters for status in poster.answers]
        assert set(answers) == {201}
        made.wait_equal(len(answers), timeout_s=40)
