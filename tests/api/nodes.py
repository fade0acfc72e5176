"""Start a node without peers for tests, and measure the memory of its process."""

import contextlib
import http.client
from collections.abc import Generator
from pathlib import Path

from tests.processes import NodeProcess, cluster, free_port, wait_until


@contextlib.contextmanager
def lone_node(*options: str, tls: bool = False, host: str = "127.0.0.1") -> Generator[NodeProcess]:
    """Start a node without peers and wait until it answers.

    `options` are for `dayfly up`. `tls` says that the node uses HTTPS, and `host` is the address on which it
    listens. Without `tls`, a node that skips the search for peers is also ready.
    """
    with cluster(*options) as c:
        port = free_port()
        node = c.add("--http", f"{host}:{port}", multicast=False)
        node.port = port

        # A node that is slow to start says 503 `catching-up` instead of 404 until it is ready.
        probe = "/readyz" if node.starts_as_copy and node.alone() else "/healthz"

        def answers() -> bool:
            assert node.process is not None
            assert node.process.poll() is None, f"the node ended: {node.log.read_text()}"
            if tls:
                return '"node up"' in node.log.read_text()
            with contextlib.suppress(OSError, http.client.HTTPException):
                return node.ask("GET", probe).status == 200
            return False

        wait_until(answers, f"the node on {node.port} answers")
        yield node


def rss_mb(node: NodeProcess) -> float:
    """Return the memory that the process of a node uses now, in MB."""
    return _status_kb(node, "VmRSS") / 1000


def peak_mb(node: NodeProcess) -> float:
    """Return the highest memory use of a node since `forget_peak`, in MB."""
    return _status_kb(node, "VmHWM") / 1000


def forget_peak(node: NodeProcess) -> None:
    """Start measuring the highest memory use again (Linux, proc(5), clear_refs)."""
    Path(f"/proc/{node.pid}/clear_refs").write_text("5")


def _status_kb(node: NodeProcess, field: str) -> int:
    for line in Path(f"/proc/{node.pid}/status").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1])
    raise AssertionError(f"/proc has no field {field}")
