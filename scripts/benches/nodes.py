"""Start nodes for measurements, and send requests to them with a client that needs very little CPU time."""

import compileall
import contextlib
import hashlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Generator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from scripts.benches.closed import NO_LOGIN, Login, write_secrets
from scripts.benches.machine import cpu_s
from tests.processes import (
    ANSWER_S_MAX,
    ROOT,
    Answer,
    Cluster,
    NodeProcess,
    cluster,
    free_port,
    use_temporary_state_folder,
    wait_until,
)
from tests.releases.wheels import unpack
from validator import sign

# As JSON `{"id", "raw", "signature"}`.
RECORD_BYTES = 150

TIMEOUT_S = 20.0

use_temporary_state_folder()


# Environment variable that names a folder for CPU profiles, one `<HTTP port>.txt` for each node.
PROFILE = "BENCH_PROFILE"


@dataclass
class BenchNode(NodeProcess):
    """A node whose own requests use `login`."""

    login: Login = NO_LOGIN

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}" if self.login.ca else super().url

    def ask(self, method: str, path: str, body: bytes | str | None = None, **headers: str) -> Answer:
        if self.login == NO_LOGIN:
            return super().ask(method, path, body, **headers)
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        named["authorization"] = f"Bearer {self.login.token}"
        https = http.client.HTTPSConnection(
            "127.0.0.1", self.port, timeout=ANSWER_S_MAX, context=self.login.tls
        )
        with contextlib.closing(https):
            https.request(method, path, body, named)
            answer = https.getresponse()
            return Answer(answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read())


class ProfiledNode(BenchNode):
    """A node under the sampling profiler, which writes its file on SIGTERM."""

    def start(self) -> Self:
        profile = Path(os.environ[PROFILE]).resolve() / f"{self.port}.txt"
        program = Path(__file__).with_name("profiled_node.py")
        command = [sys.executable, str(program), str(profile), "up", *self.all_arguments]
        environment = {k: v for k, v in os.environ.items() if not k.startswith("DAYFLY_")}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        return self

    def kill(self) -> None:
        assert self.process is not None
        self.signal(signal.SIGTERM)
        self.process.wait(TIMEOUT_S)
        super().kill()


class BenchCluster(Cluster):
    """If it has a `folder`, each node gets a data directory in it."""

    kind: type[BenchNode] = BenchNode
    login = NO_LOGIN
    folder: Path | None = None

    def add(self, *options: str, multicast: bool = True) -> NodeProcess:
        port = free_port()
        arguments = ["--http", f"127.0.0.1:{port}", "--cluster", self.name, "--log-format", "json"]
        arguments += ["--multicast", self.group if multicast else "off", *self.options, *options]
        if self.folder is not None:
            arguments += ["--data-dir", str(self.folder / str(port))]
        node = self.kind(arguments, port, code=self.code, login=self.login).start()
        self.nodes.append(node)
        return node


@dataclass(frozen=True, slots=True)
class Totals:
    """Counters summed over all nodes since their start."""

    records_in: int
    duplicates: int
    asked: int
    degraded: int
    cpu_each_s: list[float]

    @classmethod
    def read(cls, nodes: Sequence[NodeProcess]) -> Totals:
        gossip = [node.get("/v1/node")["gossip"] for node in nodes]
        return cls(
            sum(g["records_in_total"] for g in gossip),
            sum(g["duplicate_total"] for g in gossip),
            sum(g["asked_total"] for g in gossip),
            sum(g["degraded_total"] for g in gossip),
            [cpu_s(node.pid) for node in nodes],
        )

    @property
    def cpu_s(self) -> float:
        return sum(self.cpu_each_s)


@contextlib.contextmanager
def bench_cluster(
    *options: str, durable: bool = False, closed: bool = False, release: str = ""
) -> Generator[BenchCluster]:
    """A cluster whose nodes are profiled if `BENCH_PROFILE` is set.

    Args:
        durable: give each node a data directory.
        closed: give them that, and also HTTPS, a cluster key and a named token. Clients need `login`.
        release: run this earlier release instead of the checkout.
    """
    with tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder:
        login, closing_options = write_secrets(Path(folder)) if closed else (NO_LOGIN, [])
        made = BenchCluster(*closing_options, *options)
        made.kind = ProfiledNode if PROFILE in os.environ else BenchNode
        made.login = login
        if durable or closed:
            made.folder = Path(folder)
        if release:
            made.code = _compiled(release, Path(folder, "code"))
        try:
            yield made
        finally:
            made.close()


@contextlib.contextmanager
def release_cluster(release: str, *options: str) -> Generator[Cluster]:
    """A cluster that runs an earlier release, or this checkout if `release` is empty."""
    with tempfile.TemporaryDirectory() as folder, (cluster if release else bench_cluster)(*options) as made:
        if release:
            made.code = _compiled(release, Path(folder))
        yield made


def _compiled(release: str, folder: Path) -> Path:
    """Unpack a release and compile it, or its first node would spend time and memory on that."""
    code = unpack(folder, release)
    compileall.compile_dir((code / "dayfly").resolve(), quiet=2)
    return code


@contextlib.contextmanager
def key_options(encrypted: bool) -> Generator[tuple[str, ...]]:
    """Yield the options for a temporary cluster key, or none."""
    if not encrypted:
        yield ()
        return
    with tempfile.NamedTemporaryFile("w", prefix="dayfly-", suffix=".key") as file:
        file.write(ClusterKey(os.urandom(SECRET_BYTES)).line)
        file.flush()
        yield ("--key-file", file.name)


@contextlib.contextmanager
def listening(port: int, *command: object) -> Generator[int]:
    """Run a server, and yield its pid once it listens."""
    with subprocess.Popen(list(map(str, command)), cwd=ROOT) as server:
        try:
            wait_until(lambda: listens(port), f"the server listens on port {port}")
            yield server.pid
        finally:
            server.kill()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def connect(port: int, source: str = "127.0.0.1", login: Login = NO_LOGIN) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_S, (source, 0))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return login.secured(connection)


def expect(connection: socket.socket, wanted: bytes) -> None:
    """Read until `wanted` has arrived."""
    data = b""
    while wanted not in data:
        if not (more := connection.recv(65536)):
            raise AssertionError(f"the server closed the connection after {data[:300]!r}")
        data += more


class Client:
    """A keep-alive HTTP client that costs about 30 µs a request, so as not to disturb the measurement."""

    def __init__(self, port: int, login: Login = NO_LOGIN) -> None:
        self._socket = connect(port, login=login)
        self._login = login
        self._host = f"127.0.0.1:{port}"

    def fileno(self) -> int:
        return self._socket.fileno()

    def close(self) -> None:
        self._socket.close()

    def send(self, method: str, path: str, body: bytes = b"", mimetype: str = "application/json") -> None:
        head = f"{method} {path} HTTP/1.1\r\nhost: {self._host}\r\n"
        if body:
            head += f"content-type: {mimetype}\r\ncontent-length: {len(body)}\r\n"
        self._socket.sendall(self._login.authorized(head.encode()) + b"\r\n" + body)

    def receive(self) -> tuple[int, bytes]:
        data = b""
        while b"\r\n\r\n" not in data:
            data += self._more()
        head, _, body = data.partition(b"\r\n\r\n")
        lines = head.lower().split(b"\r\n")
        length = next((int(n[15:]) for n in lines if n.startswith(b"content-length:")), 0)
        while len(body) < length:
            body += self._more()
        return int(lines[0].split()[1]), body

    def _more(self) -> bytes:
        data = self._socket.recv(65536)
        if not data:
            raise ConnectionError("the node closed the connection")
        return data


def raw_of(name: str) -> str:
    """Return a text that pads the record `name` to `RECORD_BYTES`."""
    filled = json.dumps({"id": name, "raw": "", "signature": "0" * 32})
    seed = hashlib.sha256(name.encode()).hexdigest() * 3
    return seed[: max(RECORD_BYTES - len(filled), 1)]


def batch_of(name: str, first: int, count: int) -> bytes:
    """Return `count` signed records as NDJSON, numbered from `first`."""
    lines: list[str] = []
    for i in range(first, first + count):
        id = f"{name}-{i:07d}"
        raw = raw_of(id)
        lines.append(json.dumps({"id": id, "raw": raw, "signature": sign(raw)}) + "\n")
    return "".join(lines).encode()
