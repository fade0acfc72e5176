"""Measure what a very large file costs five nodes: memory, and the time of posts beside it."""

import os
import subprocess
import tempfile
import time
from pathlib import Path

from scripts.benches.files import sha256_of, write_noise
from scripts.benches.nodes import Client
from scripts.benches.report import Figures, Step, percentile
from tests.api.nodes import peak_mb, rss_mb
from tests.files import copy_on
from tests.processes import NodeProcess, cluster

LARGE_FILE_REQUIRED = {"memory_above_idle_mb": 80.0, "post_p50_slower_ms": 1.0}


def measure_large_file(mib: int, rate: str, durable: bool, step: Step) -> Figures:
    """Upload a file to one node, and post to a second one until all have the file.

    With `durable`, the nodes have data directories. A post then waits for the one disk that all five share.
    """
    with tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder, cluster("--file-rate", rate) as made:
        step("preparing", 0.0)
        home = Path(folder)
        sha256 = write_noise(home / "file", mib)
        os.environ["TMPDIR"] = folder  # for the files of nodes without a data directory
        keep = ("--files", "all", "--files-max", f"{mib}MiB")
        nodes = [made.add(*keep, *("--data-dir", f"{home}/{n}") * durable) for n in range(5)]
        made.wait_linked()
        alone_ms, beside_ms = _post(nodes[1], 200), list[float]()
        idle_mb = [rss_mb(node) for node in nodes]
        began_s = time.monotonic()
        upload = ("curl", "-fsST", f"{home}/file", f"{nodes[0].url}/v1/files/")
        subprocess.run(upload, check=True, stdout=subprocess.DEVNULL)
        uploaded_s = time.monotonic()
        while any(copy_on(node, "file")["state"] != "complete" for node in nodes):
            step("spreading", copy_on(nodes[1], "file")["chunks"] / mib)
            beside_ms += _post(nodes[1], 40)
        spread_s = time.monotonic() - uploaded_s
        alone_ms += _post(nodes[1], 200)
        above_mb = max(peak_mb(node) - idle for node, idle in zip(nodes, idle_mb, strict=True))
        if [sha256_of(path) for path in home.rglob("bytes")] != [sha256] * len(nodes):
            raise AssertionError("the copies differ")
    beside_ms = beside_ms or alone_ms
    return {
        "memory_above_idle_mb": above_mb,
        "post_p50_slower_ms": percentile(beside_ms, 50) - percentile(alone_ms, 50),
        **{f"post_p{p}_alone_ms": percentile(alone_ms, p) for p in (50, 99)},
        **{f"post_p{p}_beside_ms": percentile(beside_ms, p) for p in (50, 99)},
        "upload_s": uploaded_s - began_s,
        "spread_s": spread_s,
    }


def _post(node: NodeProcess, count: int) -> list[float]:
    """Post about 40 records a second. Return how long each answer took, in ms."""
    client, times_ms = Client(node.port), list[float]()
    for _ in range(count):
        time.sleep(0.025)
        start_s = time.perf_counter()
        client.send("POST", "/v1/records", b'{"raw":"beside a file"}')
        if (status := client.receive()[0]) != 201:
            raise AssertionError(f"a post got the status {status}")
        times_ms.append((time.perf_counter() - start_s) * 1000)
    client.close()
    return times_ms
