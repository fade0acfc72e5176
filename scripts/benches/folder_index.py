"""Measure what the index of a folder costs a node, and how long other requests wait meanwhile.

All entries name the oldest version of one name, which is the worst case for a search of its history.
"""

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from hashlib import sha256

from node.schema.files import BATCH_FILES_MAX
from scripts.benches.machine import cpu_s
from scripts.benches.nodes import Client, bench_cluster
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess
from validator.folder_index import INDEX_BYTES_MAX, INDEX_ENTRIES_MAX

ENTRIES_PER_VERSION = 10

# With the most entries, the index is just below the most bytes.
_ENTRY_BYTES = INDEX_BYTES_MAX // INDEX_ENTRIES_MAX


def measure_index(entries: int, step: Step) -> Figures:
    """Put an index, replace it, and get its view."""
    with bench_cluster() as made, ThreadPoolExecutor(1) as pool:
        node = made.add(multicast=False).wait_ready()
        step("versions", 0)
        _post_versions(node, entries // ENTRIES_PER_VERSION)
        bodies = [_index(entries, mtime_ms) for mtime_ms in (1, 2)]
        step("index", 0.5)
        done = threading.Event()
        slowest = pool.submit(_slowest_probe_s, node.port, done)
        before_s = cpu_s(node.pid)
        try:
            for body in bodies:
                _ask(node, "PUT", "/v1/folders/v/", body)
            view = _ask(node, "GET", "/v1/folders/v/")
        finally:
            done.set()
        used_s = cpu_s(node.pid) - before_s
        healthz_s = slowest.result()
    if len(json.loads(view)["files"]) != entries:
        raise RuntimeError("the view lacks some entries of the index")
    return {"cpu_s": used_s, "healthz_max_ms": healthz_s * 1000, "index_mib": len(bodies[0]) / 2**20}


def _described(data: bytes) -> dict[str, object]:
    return {"id": "v/f", "size": len(data), "sha256": sha256(data).hexdigest()}


def _post_versions(node: NodeProcess, count: int) -> None:
    for first in range(0, count, BATCH_FILES_MAX):
        contents = [b"%d" % number for number in range(first, min(first + BATCH_FILES_MAX, count))]
        body = b"".join(json.dumps(_described(data)).encode() + b"\n" + data for data in contents)
        rows = json.loads(_ask(node, "POST", "/v1/file-batches", body))["files"]
        if any(row["status"] != 201 for row in rows):
            raise RuntimeError("the node has refused a version")


def _index(entries: int, mtime_ms: int) -> bytes:
    entry = _described(b"0") | {"path": "", "mode": 0o644, "mtime_ms": mtime_ms}
    path_chars = _ENTRY_BYTES - len(json.dumps(entry, separators=(",", ":"))) - 1
    files = [entry | {"path": str(number).zfill(path_chars)} for number in range(entries)]
    return json.dumps({"origin": "bench", "files": files}, separators=(",", ":")).encode()


def _ask(node: NodeProcess, method: str, path: str, body: bytes | None = None) -> bytes:
    answer = node.ask(method, path, body)
    if answer.status != 200:
        raise RuntimeError(f"{method} {path} got the status {answer.status}: {answer.body[:200]!r}")
    return answer.body


def _slowest_probe_s(port: int, done: threading.Event) -> float:
    slowest_s = 0.0
    with closing(Client(port)) as client:
        while not done.wait(0.02):
            began_s = time.monotonic()
            client.send("GET", "/healthz")
            client.receive()
            slowest_s = max(slowest_s, time.monotonic() - began_s)
    return slowest_s
