"""Test the helper that starts nodes and finds free ports for other tests."""

import resource

import pytest

from tests import processes
from tests.descriptors import open_files
from tests.processes import NodeProcess, cluster, free_port


def test_creating_a_node_object_leaves_no_file_open() -> None:
    """Creating a node object leaves no file open. One test process creates hundreds of them."""
    before = open_files()
    for _ in range(5):
        NodeProcess([], 0).log.unlink()
    assert open_files() <= before


def test_free_port_raises_an_error_when_no_file_can_be_opened() -> None:
    """`free_port` tries another port only if a port is in use. Any other error is raised."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
    try:
        with pytest.raises(OSError, match="Too many open files"):
            free_port()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert free_port() != free_port()


def test_only_a_node_without_possible_peers_skips_the_wait_for_them(monkeypatch) -> None:
    """Any other node could report ready before it has met its peers, and tests would fail by chance."""
    graces = []
    grace = "cluster.engine.readiness.ALONE_GRACE_S"
    monkeypatch.setattr(processes, "Forked", lambda *_, constants, **__: graces.append(constants.get(grace)))
    with cluster() as c:
        first = c.add().start()
        assert graces == [processes.ALONE_GRACE_S] * 2
        c.add()
        first.start()
    with cluster() as c:
        c.add("--join", "127.0.0.1:1")
    assert graces[2:] == [None] * 3
