"""Measure how soon a text that was taken back is gone from the lists, feeds, files and memory of all nodes.

Every node has a data directory and a client that reads its feed. The text is posted to one node and taken
back on another. Before that, each check must find the text on every node. All times begin before the request
is sent and include the checks, so the true times are shorter.
"""

import json
import random
import signal
import tempfile
import time
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from scripts.benches import searched_node
from scripts.benches.nodes import BenchCluster, WatchedNode
from scripts.benches.report import Figures, Step
from tests.processes import ANSWER_S_MAX, NodeProcess, wait_until

RETRACT_REQUIRED = {"feeds_s": 1.0, "lists_s": 1.0, "files_s": 3.0, "memory_s": 15.0}
"""How soon a text must be gone from all nodes, in a cluster of up to 10."""

OTHER_RECORDS = 500
SECRET = searched_node.WORD * 100
_WORD = searched_node.WORD.encode()
_PATH = "/v1/records/topic/secret"
_LISTS = (_PATH, "/v1/records?before=now", "/listAllRecentData", "/topic/json?poll=1")


class SearchedNode(WatchedNode):
    """A node that can search its own memory for the secret."""

    program = Path(searched_node.__file__)

    def holders(self) -> list[str]:
        """Return a description of each living object in the node that holds the secret."""
        self.notes_file.write_text("")
        self.signal(signal.SIGUSR1)
        wait_until(lambda: self.notes_file.read_text().endswith("\n"), "the node has searched its memory")
        found: list[str] = json.loads(self.notes_file.read_text())
        self.notes_file.unlink()
        return found


def measure_retract(count: int, step: Step) -> Figures:
    """Start `count` nodes, post a text and take it back. Return when it was gone from the last node."""
    with ExitStack() as stack:
        step("starting nodes", 0.0)
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dayfly-bench-")))
        folders = [root / str(number) for number in range(count)]
        made = stack.enter_context(closing(BenchCluster()))
        made.kind = SearchedNode
        for folder in folders:
            made.add("--data-dir", str(folder))
        made.wait_linked()
        nodes = [node for node in made.nodes if isinstance(node, SearchedNode)]
        feeds = [_follow(node, stack) for node in nodes]

        step("posting", 0.4)
        poster, retracter = random.sample(nodes, 2)
        poster.post_batch(["stays"] * OTHER_RECORDS, "other/")
        assert poster.ask("PUT", _PATH, SECRET).status == 201
        _read_until(feeds, _WORD)
        wait_until(lambda: all(map(_in_files, folders)), "every node has saved the text")
        assert all(node.holders() and all(_in_lists(node)) for node in nodes), "a check misses the text"

        step("taking back", 0.7)
        figures = _take_back(retracter, nodes, feeds, root)
        assert {node.ask("PUT", _PATH, SECRET).status for node in nodes} == {410}
        made.wait_equal(OTHER_RECORDS)
        return figures


def _take_back(
    retracter: NodeProcess, nodes: list[SearchedNode], feeds: list[Iterable[bytes]], root: Path
) -> Figures:
    start_s = time.monotonic()
    assert retracter.ask("DELETE", _PATH).status == 200
    _read_until(feeds, b"event: retracted")
    figures = {"feeds_s": time.monotonic() - start_s}
    wait_until(lambda: not any(any(_in_lists(node)) for node in nodes), "no node lists the text")
    figures["lists_s"] = time.monotonic() - start_s
    wait_until(lambda: not _in_files(root), "no file holds the text")
    figures["files_s"] = time.monotonic() - start_s
    wait_until(lambda: not any(node.holders() for node in nodes), "no living object holds the text")
    figures["memory_s"] = time.monotonic() - start_s
    return figures


def _follow(node: NodeProcess, stack: ExitStack) -> Iterable[bytes]:
    """Return the lines of the node's feed. The connection stays open until `stack` is closed."""
    connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", node.port, timeout=ANSWER_S_MAX)))
    connection.request("GET", "/v1/stream?prefix=topic/")
    return connection.getresponse()


def _read_until(feeds: list[Iterable[bytes]], text: bytes) -> None:
    deadline_s = time.monotonic() + ANSWER_S_MAX
    for lines in map(iter, feeds):
        while text not in next(lines):
            assert time.monotonic() < deadline_s, f"a feed did not send {text!r}"


def _in_lists(node: NodeProcess) -> list[bool]:
    return [_WORD in node.ask("GET", path).body for path in _LISTS]


def _in_files(folder: Path) -> bool:
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):  # nodes rename files while we look
            if _WORD in path.read_bytes():
                return True
    return False
