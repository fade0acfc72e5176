"""A real node's memory, after a crowd of readers has used most of it."""

import mmap
import resource
from contextlib import ExitStack
from pathlib import Path

import pytest

from node.process.memory import MIB
from tests.little_memory import LittleMemory
from tests.processes import cluster, wait_until

pytestmark = pytest.mark.heavy

READERS = 1_500
LEFT_MIB = 14  # That is less than an eighth of any limit here.


def used_mib(node):
    _, resident, shared, *_ = map(int, Path(f"/proc/{node.pid}/statm").read_text().split())
    return (resident - shared) * mmap.PAGESIZE // MIB


def takes(node, text):
    return node.ask("POST", "/v1/records", f'{{"raw": "{text}"}}').status == 201


def test_posts_are_taken_again_after_the_readers_have_left_and_a_flood_is_still_stopped(tmp_path):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    little = LittleMemory(tmp_path, 4_096)
    with cluster() as c:
        c.constants |= little.constants
        node = c.add().wait_ready()
        with ExitStack() as readers:
            for _ in range(READERS):
                reader = readers.enter_context(node.connect())
                reader.sendall(b"GET /v1/stream?prefix=quiet/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
                assert reader.recv(4_096).startswith(b"HTTP/1.1 200")
            limit_mib = used_mib(node) + LEFT_MIB
            little.set_limit(limit_mib)
            assert not all(takes(node, "short") for _ in range(2_000))
        wait_until(lambda: takes(node, "short"), "posts are taken again")
        for batch in range(10):
            node.post_batch(["short"] * 1_000, f"batch{batch}/")
        assert not all(takes(node, "x" * 60_000) for _ in range(3_000))
        assert used_mib(node) < limit_mib
