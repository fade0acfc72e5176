"""Nodes with a cluster key and data directories, on both sides of a thin link."""

import json
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from scripts.benches.nodes import key_options
from scripts.benches.report import Figures
from tests.hosts.internet import reached
from tests.hosts.nodes import HTTP_PORT, PEER_PORT, HostNode
from tests.hosts.thin_link import ThinLink
from tests.processes import wait_until

POLL_S = 0.5
WAIT_S_MAX = 400.0


def seconds_until(condition: Callable[[], object], limit_s: float = WAIT_S_MAX) -> float:
    """Wait for a condition, and return the seconds that it took, or `limit_s`."""
    start_s = time.monotonic()
    while not condition():
        if time.monotonic() - start_s > limit_s:
            return limit_s
        time.sleep(POLL_S)
    return time.monotonic() - start_s


class Sites:
    """The first host has the `sender`, which starts at once and takes the posts. All other nodes join it.

    `codes` has the folder of the release for each host.
    """

    def __init__(self, link: ThinLink, folder: Path, stack: ExitStack, codes: list[Path]) -> None:
        self.link = link
        self.nodes: list[HostNode] = []
        self._folder = folder
        self._stack = stack
        self._codes = codes
        self._key = stack.enter_context(key_options(encrypted=True))
        self._posted = 0
        self.sender = self.start(0).wait_ready()

    def start(self, side: int) -> HostNode:
        number = len(self.nodes)
        name = f"{('shop', 'vps')[side]}{number}"
        arguments = [*self._key, "--name", name, "--data-dir", str(self._folder / name)]
        arguments += ["--http", f"127.0.0.1:{HTTP_PORT + number}", "--peer", f"0.0.0.0:{PEER_PORT + number}"]
        arguments += ["--down-after", "30s", "--multicast", "off", "--log-format", "json"]
        if self.nodes:
            arguments += ["--join", f"{self.link.hosts[0].address}:{PEER_PORT}"]
        node = HostNode(self.link.hosts[side], arguments, HTTP_PORT + number, None)
        node.code = self._codes[side]
        node.forked = False
        node.log.unlink()
        node.log = self._folder / f"{name}.log"
        self._stack.callback(node.kill)
        self.nodes.append(node.start())
        wait_until(lambda: node.listens, f"{name} has started")
        return node

    def start_receiver(self) -> None:
        """Start a node beyond the link, and return as soon as it runs."""
        self.receiver = self.start(1)

    def is_linked(self) -> bool:
        return all(node.answers and reached(node) == len(self.nodes) - 1 for node in self.nodes)

    def cut(self) -> None:
        """Cut the link, and wait until both nodes have noticed."""
        self.link.is_cut = True
        wait_until(lambda: not self.sender.peers and not self.receiver.peers, "the link ends", WAIT_S_MAX)

    def post(self, texts: list[str], node: HostNode | None = None) -> None:
        (node or self.sender).post_batch(texts, f"till/{self._posted}-")
        self._posted += len(texts)

    def post_alert(self) -> None:
        body = json.dumps({"id": "alert", "raw": "the freezer is warm", "attributes": {"priority": "5"}})
        answer = self.sender.ask("POST", "/v1/records", body, content_type="application/json")
        assert answer.status == 201, answer
        self._posted += 1

    def post_file(self, content: bytes) -> None:
        answer = self.sender.ask("PUT", "/v1/files/scan.bin", content)
        assert answer.status == 201, answer
        self._posted += 1

    def has_alert(self) -> bool:
        return self.receiver.ask("GET", "/v1/records/alert").status == 200

    def missing(self) -> int:
        """Return how many posts the node with the fewest lacks."""
        return self._posted - min(node.records - len(notices(node)) for node in self.nodes)

    def faults(self) -> Figures:
        return {
            "links_ended": max(node.logged("peer down") for node in self.nodes),
            "notices": len({text for node in self.nodes for text in notices(node)}),
            "duplicates": sum(node.get("/v1/node")["gossip"]["duplicate_total"] for node in self.nodes),
        }


def notices(node: HostNode) -> list[str]:
    return [record["raw"] for record in node.get("/v1/records?prefix=nodes/&partial=1")["records"]]
