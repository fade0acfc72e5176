"""Serve ranges of one file from a node and from nginx, as to a video player.

One client asks for one range after the other, at the same random offsets for both servers. The file is in the
kernel's cache. Each answer is compared with the file, outside the measured time.
"""

import http.client
import ssl
import tempfile
import time
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from pathlib import Path
from random import Random
from statistics import median

from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import TIMEOUT_S, bench_cluster, listening
from scripts.benches.report import Case, Figures, Step
from tests.certificates import make_certificate
from tests.files import MIB, noise, put
from tests.processes import free_port

RANGES_COMPARED = ("range_ms", "cpu_s_per_gib")

FILE_BYTES = 64 * MIB

# About three seconds of 720p, which is what a player asks for.
RANGE_BYTES = MIB

# Gets a folder, the file's bytes, and the certificate with its key. Yields the port and the process id.
Server = Callable[[Path, bytes, tuple[Path, Path]], AbstractContextManager[tuple[int, int]]]


@contextmanager
def _node(folder: Path, data: bytes, tls: tuple[Path, Path]) -> Generator[tuple[int, int]]:
    """Run an open node with a disk, and with both schemes on its port."""
    both_schemes = ("--http-cert", str(tls[0]), "--http-key", str(tls[1]), "--http-plain")
    with bench_cluster("--data-dir", str(folder / "data"), *both_schemes) as made:
        node = made.add(multicast=False).wait_ready()
        put(node, "film", data)
        yield node.port, node.pid


@contextmanager
def _nginx(folder: Path, data: bytes, tls: tuple[Path, Path], *, https: bool) -> Generator[tuple[int, int]]:
    (folder / "film").write_bytes(data)
    port = free_port()
    # The default folders for temporary files need root.
    temporary = " ".join(
        f"{use}_temp_path tmp;" for use in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (folder / "config").write_text(f"""
        daemon off; master_process off; pid pid; error_log stderr; events {{}}
        http {{
            access_log off; sendfile on; {temporary}
            ssl_protocols TLSv1.3; ssl_certificate {tls[0]}; ssl_certificate_key {tls[1]};
            server {{
                listen 127.0.0.1:{port} {"ssl" if https else ""};
                location /v1/files/ {{ alias {folder}/; }}
            }}
        }}
    """)
    with listening(port, "nginx", "-e", "stderr", "-p", folder, "-c", "config") as pid:
        yield port, pid


def range_cases(ranges: int, *, https: bool) -> list[Case]:
    servers: dict[str, Server] = {"nginx": partial(_nginx, https=https), "dayfly": _node}
    return [Case(name, partial(_measure, server, ranges, https)) for name, server in servers.items()]


def _measure(server: Server, ranges: int, https: bool, step: Step) -> Figures:
    step("starting", 0.0)
    data, random = noise(FILE_BYTES), Random(0)
    with tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder:
        tls = make_certificate(Path(folder))
        with (
            server(Path(folder), data, tls) as (port, pid),
            closing(_client(port, tls[0] if https else None)) as client,
        ):
            _fetch(client, data, 0)  # The handshake is not measured.
            step("fetching", 0.5)
            before_s = exact_cpu_s(pid)
            spans_s = [
                _fetch(client, data, random.randrange(FILE_BYTES - RANGE_BYTES)) for _ in range(ranges)
            ]
            used_s = exact_cpu_s(pid) - before_s
    return {"range_ms": median(spans_s) * 1000, "cpu_s_per_gib": used_s * 1024 * MIB / (ranges * RANGE_BYTES)}


def _client(port: int, ca: Path | None) -> http.client.HTTPConnection:
    if ca is None:
        return http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    context = ssl.create_default_context(cafile=ca)
    return http.client.HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_S, context=context)


def _fetch(client: http.client.HTTPConnection, data: bytes, start: int) -> float:
    """Fetch one range, and return how many seconds that took."""
    wanted = f"bytes={start}-{start + RANGE_BYTES - 1}"
    began_s = time.perf_counter()
    client.request("GET", "/v1/files/film", headers={"range": wanted})
    answer = client.getresponse()
    body = answer.read()
    took_s = time.perf_counter() - began_s
    if (answer.status, body) != (206, data[start : start + RANGE_BYTES]):
        raise AssertionError(f"the answer to {wanted} is wrong: {answer.status} {body[:200]!r}")
    return took_s
