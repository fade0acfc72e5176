"""Measure the bytes that a node writes to its disk for records that it gets from a peer.

A node in memory takes 1,000 posts a minute. Its peers have data directories, one for each release, so all
save the same records. The kernel counts all that their processes write.

A report's row is deleted after an hour, and with `TTL` after 150 s. So that a short run counts deletions and
their checkpoints too, a second cluster gets texts of about the same size that expire after 10 s.
"""

import contextlib
import tempfile
import time
from collections.abc import Generator
from itertools import count
from pathlib import Path

from node.data.saved_registry import SavedRegistry
from scripts.benches.nodes import Client
from scripts.benches.report import Figures, Step
from scripts.benches.series import data_dir_with_checks
from tests.processes import ROOT, Cluster, NodeProcess, cluster

POSTS_PER_MINUTE = CHECKS = 1_000
TTL, EVERY_S = "1h", 3600
REGISTRY_SAVED_EVERY_MINUTES = 10
EXPIRING_TEXT = b"x" * 300


class Rig:
    """Two clusters, by the name of their load. Each has the node that takes the posts, then its peers."""

    def __init__(self, clusters: dict[str, Cluster], registry: Path) -> None:
        self._clusters = clusters
        self._registry = registry
        self._numbers = count()

    def post_for(self, seconds: float) -> int:
        """Return how many posts each cluster has taken."""
        posts, start_s = round(seconds * POSTS_PER_MINUTE / 60), time.monotonic()
        with contextlib.ExitStack() as stack:
            reports, expiring = (
                stack.enter_context(contextlib.closing(Client(each.nodes[0].port)))
                for each in self._clusters.values()
            )
            for done in range(1, posts + 1):
                n = next(self._numbers)
                _put(reports, f"/v1/series/jobs/{n % CHECKS}?in={EVERY_S}s&back=back", b"no report")
                _put(expiring, f"/v1/records/text-{n}?ttl=10s", EXPIRING_TEXT)
                time.sleep(max(start_s + done * 60 / POSTS_PER_MINUTE - time.monotonic(), 0))
        return posts

    def measure(self, seconds: float, step: Step) -> Figures:
        step("posting", 0.0)
        peers = {
            load + release: node
            for load, each in self._clusters.items()
            for release, node in zip(("", "_older"), each.nodes[1:], strict=False)
        }
        before = {name: written_bytes(node) for name, node in peers.items()}
        start_s = time.monotonic()
        posts = self.post_for(seconds)
        taken_s = time.monotonic() - start_s
        each_kb = {name: (written_bytes(node) - before[name]) / posts / 1000 for name, node in peers.items()}
        if not all(each_kb.values()):
            raise AssertionError(f"a node wrote nothing; set TMPDIR to a folder on a disk: {each_kb}")
        if seconds < REGISTRY_SAVED_EVERY_MINUTES * 60:
            # The round is too short to see this file being saved, so its share is added.
            registry_kb = self._registry.stat().st_size / 1000
            each_kb["report"] += registry_kb / (REGISTRY_SAVED_EVERY_MINUTES * POSTS_PER_MINUTE)
        compared = [load for load in self._clusters if f"{load}_older" in peers]
        return {
            **{f"{load}_ratio": each_kb[load] / each_kb[f"{load}_older"] for load in compared},
            **{f"{name}_kb": kb for name, kb in each_kb.items()},
            "posts_per_minute": 60 * posts / taken_s,  # a busy machine falls behind, which raises the ratios
        }


@contextlib.contextmanager
def started_rig(against: Path | None) -> Generator[Rig]:
    with (
        tempfile.TemporaryDirectory() as folder,
        cluster("--ttl", TTL) as reports,
        cluster("--ttl", TTL) as expiring,
    ):
        clusters = {"report": reports, "expiring": expiring}
        for load, each in clusters.items():
            each.add()
            for number, code in enumerate(filter(None, (ROOT, against))):
                each.code, path = code, Path(folder, f"{load}-{number}")
                checks = CHECKS if each is reports else 0
                each.add("--data-dir", data_dir_with_checks(path, checks, EVERY_S * 1000))
        for each in clusters.values():
            each.wait_linked()
        yield Rig(clusters, SavedRegistry(Path(folder, "report-0")).path)


def measure_definitions(checks: int, code: Path | None, step: Step) -> Figures:
    """Define checks one by one on a lone node, and count all that it writes, with its journal."""
    with tempfile.TemporaryDirectory() as folder, cluster() as nodes:
        nodes.code = code or ROOT
        node = nodes.add("--data-dir", folder).wait_ready()
        before = written_bytes(node)
        with contextlib.closing(Client(node.port)) as client:
            for n in range(checks):
                _put(client, f"/v1/series/jobs/{n}?in={EVERY_S}s&back=back", b"no report")
                step("defining", n / checks)
        return {"written_mb": (written_bytes(node) - before) / 1e6}


def _put(client: Client, path: str, text: bytes) -> None:
    client.send("PUT", path, text, "text/plain")
    status, body = client.receive()
    if status != 201:
        raise AssertionError(f"the node did not take a post: {status} {body!r}")


def written_bytes(node: NodeProcess) -> int:
    counters = dict(line.split(": ") for line in Path(f"/proc/{node.pid}/io").read_text().splitlines())
    return int(counters["write_bytes"])
