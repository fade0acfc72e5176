"""Retract a text in a cluster of real nodes: soon it is on no node, in no file, and it does not come
back."""

import os
import secrets
from contextlib import suppress
from pathlib import Path

import pytest

from dayfly.client import Client
from tests.processes import Cluster, NodeProcess, cluster, wait_until

pytestmark = pytest.mark.heavy


def durable(c: Cluster, folder: Path, count: int) -> list[NodeProcess]:
    """Start nodes that keep their records in folders of their own."""
    for number in range(count):
        c.add("--data-dir", str(folder / str(number)))
    c.wait_linked()
    return c.nodes


def in_files(folder: Path, text: str) -> list[str]:
    """Return the names of all files that contain a text."""
    found = []
    for path in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with suppress(FileNotFoundError):  # a running node renames its temporary files
            if path.is_file() and text.encode() in path.read_bytes():
                found.append(str(path))
    return found


def test_a_text_that_was_taken_back_is_gone_from_all_nodes_and_their_disks(tmp_path: Path) -> None:
    """One node is down when this happens. It lists the text no more once it is ready again. After all nodes
    were killed and started again, the text is still gone.
    """
    secret = secrets.token_hex(16)
    with cluster() as c:
        nodes = durable(c, tmp_path, 4)
        nodes[0].post(secret * 100, "secret")
        nodes[1].post("stays", "other")
        c.wait_equal(2)
        assert in_files(tmp_path, secret)
        away = nodes.pop()
        away.kill()
        receipt = Client(nodes[1].url).retract("secret", wait=3, wait_s=20)
        assert (receipt.held, receipt.reach and receipt.reach.ok) == (True, 3)
        for node in nodes:
            assert node.ask("GET", "/v1/records/secret").status == 410
            assert [record["id"] for record in node.listing()] == ["other"]
        wait_until(
            lambda: in_files(tmp_path, secret) == in_files(tmp_path / "3", secret), "three disks are clean"
        )
        nodes.append(away.start())
        c.wait_linked()
        assert away.ask("GET", "/v1/records/secret").status == 410
        c.wait_equal(1)
        wait_until(lambda: in_files(tmp_path, secret) == [], "no disk holds the text")
        for node in nodes:
            node.kill()
        for node in nodes:
            node.start()
        c.wait_linked()
        c.wait_equal(1)
        assert {node.ask("GET", "/v1/records/secret").status for node in nodes} == {410}


def test_readers_of_every_node_learn_of_it() -> None:
    """Each node tells its readers, wherever the text was posted and retracted."""
    with cluster() as c:
        nodes = c.start(3)
        nodes[0].post("text", "one")
        c.wait_equal(1)
        cursors = [node.get("/v1/records")["next"] for node in nodes]
        receipt = Client(nodes[2].url).retract("one", wait="all", wait_s=20)
        assert (receipt.reach and receipt.reach.ok) == 3
        for node, cursor in zip(nodes, cursors, strict=True):
            assert node.get(f"/v1/records?since={cursor}")["retracted"] == ["one"]
