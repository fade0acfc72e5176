"""Measure the CPU time of `Client.post`, in the node and in the program."""

import os
import ssl
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from unittest.mock import patch

from dayfly.client import Client
from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import bench_cluster, raw_of
from scripts.benches.report import Figures, Step
from tests.certificates import make_certificate

# The ways to post take turns in blocks of this many posts, so that noise hits all alike.
BLOCK_POSTS = 100


def measure_client(posts: int, step: Step) -> Figures:
    """Compare the client with a bare POST on a kept connection of `http.client`, and HTTPS with HTTP."""
    with tempfile.TemporaryDirectory() as folder, bench_cluster() as cluster:
        certificate, key = make_certificate(Path(folder))
        options = ("--http-cert", str(certificate), "--http-key", str(key), "--http-plain")
        node = cluster.add(*options, multicast=False).wait_ready()
        # The client trusts the system's certificates, with the node's among them.
        system = ssl.get_default_verify_paths().cafile
        bundle = Path(folder) / "bundle.pem"
        bundle.write_bytes(certificate.read_bytes() + (Path(system).read_bytes() if system else b""))
        with (
            patch.dict(os.environ, SSL_CERT_FILE=str(bundle)),
            closing(HTTPConnection("127.0.0.1", node.port)) as kept,
            Client(node.url) as plain,
            Client(f"https://127.0.0.1:{node.port}") as secure,
        ):

            def post_bare(text: str) -> None:
                kept.request("POST", "/v1/records", text.encode())
                response = kept.getresponse()
                response.read()
                if response.status != 201:
                    raise AssertionError(f"the node answered {response.status}")

            costs = _costs(
                {"kept": post_bare, "http": plain.post, "https": secure.post}, node.pid, posts, step
            )
    return {
        "node_http_to_kept_ratio": costs["node_http_us"] / costs["node_kept_us"],
        "client_https_to_http_ratio": costs["client_https_us"] / costs["client_http_us"],
        **costs,
    }


def _costs(ways: dict[str, Callable[[str], object]], pid: int, posts: int, step: Step) -> dict[str, float]:
    """Return the mean microseconds for a post. The first post counts too, with its handshake."""
    costs = defaultdict[str, float](float)
    blocks = posts // BLOCK_POSTS
    scale = 1e6 / (blocks * BLOCK_POSTS)
    text = raw_of("post")
    for block in range(blocks):
        step("posting", block / blocks)
        for name, post in ways.items():
            node_s, client_s = exact_cpu_s(pid), time.thread_time()
            for _ in range(BLOCK_POSTS):
                post(text)
            costs[f"node_{name}_us"] += (exact_cpu_s(pid) - node_s) * scale
            costs[f"client_{name}_us"] += (time.thread_time() - client_s) * scale
    return costs
