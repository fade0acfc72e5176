"""Measure what a very large file costs five nodes: memory, and the time of posts beside it.

Also measure how much longer an upload takes if it goes on to two targets.
"""

import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

from scripts.benches.files import limited_hosts, sha256_of, write_noise
from scripts.benches.nodes import Client
from scripts.benches.report import Figures, Step, percentile
from tests.api.nodes import peak_mb, rss_mb
from tests.files import copy_on
from tests.hosts.network import Host
from tests.hosts.nodes import HTTP_PORT, host_cluster
from tests.processes import NodeProcess, cluster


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


def measure_broadcast(uplink_mb: int, mib: int, keeps: bool, step: Step) -> Figures:
    """The broadcaster's uplink carries twice as much as the client's, because it has two readers."""
    step("preparing", 0.0)
    with limited_hosts(4, uplink_mb, mib) as race:
        client, middle, *ends = race.hosts
        change = f"tc qdisc change dev eth0 root tbf rate {2 * uplink_mb}mbps burst 256kb latency 50ms"
        middle.space.run(*change.split())
        sha256, made = write_noise(race.file(client), mib), race.stack.enter_context(host_cluster())
        room = ("--files-max", f"{3 * mib}MiB")
        for host in ends:
            made.add_on(host, *room, "--data-dir", str(race.file(host).parent), multicast=False)
        targets = [f"--target={_url(host, '/upload')}" for host in ends]
        made.add_on(middle, *targets, *(room if keeps else ("--files-max", "1MiB")), multicast=False)
        made.wait_listening()

        def upload_s(url: str) -> float:
            began_s = time.monotonic()
            answer = race.start(client, "curl", "-sSF", "file=@file", url).communicate()[0]
            if json.loads(answer)["status"] != 200 or json.loads(answer).get("kept", keeps) != keeps:
                raise AssertionError(f"the upload failed: {answer!r}")
            return time.monotonic() - began_s

        step("broadcasting", 0.2)
        broadcast_s = upload_s(_url(middle, "/broadcast"))
        if [sha256_of(path) for path in race.home.rglob("bytes")] != [sha256] * len(ends):
            raise AssertionError("the copies differ")
        step("uploading alone", 0.6)
        alone_s = upload_s(_url(ends[0], "/upload"))
    return {"broadcast_ratio": broadcast_s / alone_s, "broadcast_s": broadcast_s, "upload_alone_s": alone_s}


def _url(host: Host, path: str) -> str:
    return f"http://{host.address}:{HTTP_PORT}{path}"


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
