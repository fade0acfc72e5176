"""Run real nodes in tests and benchmarks: start them, send requests, kill them, wait for a condition.

Every cluster gets its own name, multicast port and TCP ports, so clusters of different test runs never
connect to each other.
"""

import atexit
import contextlib
import errno
import fcntl
import http.client
import json
import os
import re
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from functools import cache, partial
from pathlib import Path
from typing import Any, Self

from tests.forked import Forked

ROOT = Path(__file__).resolve().parent.parent
START_TIMEOUT_S = 60.0

ALONE_GRACE_S = 0.05
"""How long a forked node waits for peers at its start, if its cluster has no other node."""

PORTS = range(10_081, 18_000)
"""Ports for nodes. The system does not use this range for outgoing connections. Nor does it use the ports
that are 10,000 higher, on which the nodes of a demo listen for peers. Browsers and `fetch` refuse
port 10080."""


def _open_claims():
    try:
        return (Path(tempfile.gettempdir()) / f"dayfly-test-ports-{os.getuid()}").open("ab")
    except PermissionError:  # In a user namespace the uid is 0, but the file belongs to the real root.
        return tempfile.TemporaryFile()


_CLAIMS = _open_claims()
"""One byte for each port. The test process that uses a port locks its byte.

Without the lock, two processes could sometimes find the same free port and both try to use it.
"""
atexit.register(_CLAIMS.close)  # Otherwise a run can end with a ResourceWarning.

caught_failures: list[str] = []
"""The exceptions that the guards of nodes have caught, for tests/failed_parts.py."""

https_files: tuple[Path, Path] | None = None
"""The certificate and key of new servers while a test runs over HTTPS. tests/schemes.py sets them."""

_given: set[int] = set()
"""The ports that this process has claimed. A lock does not keep out the process that holds it."""


@cache  # benches call it on import, when tests have already copied the environment
def use_temporary_state_folder() -> None:
    """Keep the files of running nodes out of the real home, where killed nodes would leave them."""
    os.environ["XDG_STATE_HOME"] = folder = tempfile.mkdtemp(prefix="dayfly-state-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)


def shared_folder() -> Path:
    """Return a folder for all processes of this run. The first one creates it, and deletes it at its end."""
    if "TESTS_SHARED_FOLDER" not in os.environ:
        os.environ["TESTS_SHARED_FOLDER"] = folder = tempfile.mkdtemp(prefix="dayfly-shared-")
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(os.environ["TESTS_SHARED_FOLDER"])


def free_port(kind: socket.SocketKind = socket.SOCK_STREAM, count: int = 1) -> int:
    """Return a free port, or the first of `count` free ports in a row.

    Other test processes do not get these ports until this process has ended.
    """
    while True:
        first = secrets.choice(PORTS)
        if not _given.isdisjoint(range(first, first + count)):
            continue
        with contextlib.ExitStack() as probes:
            sockets = [probes.enter_context(socket.socket(socket.AF_INET, kind)) for _ in range(count)]
            try:
                fcntl.lockf(_CLAIMS, fcntl.LOCK_EX | fcntl.LOCK_NB, count, first)
                for port, probe in enumerate(sockets, first):
                    probe.bind(("127.0.0.1", port))
            except OSError as error:
                if error.errno in (errno.EACCES, errno.EADDRINUSE, errno.EAGAIN):
                    continue  # the port is in use
                raise
            _given.update(range(first, first + count))
            return first


def wait_until(condition: Callable[[], bool], what: str, timeout_s: float = 60.0) -> float:
    """Wait until `condition` is true and return the seconds waited.

    After `timeout_s` seconds, fail with the text `what`. The time between checks grows, because most
    conditions send a request and the machine may be busy.
    """
    start = time.monotonic()
    while not condition():
        waited_s = time.monotonic() - start
        if waited_s > timeout_s:
            raise AssertionError(f"this did not happen within {timeout_s:g} s: {what}")
        time.sleep(min(0.01 + waited_s / 20, 0.1))
    return time.monotonic() - start


ANSWER_S_MAX = 60.0
"""How long a node may take to answer. This is long because many tests share the machine."""


@dataclass
class Answer:
    """An HTTP response."""

    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        """Return the decoded JSON body."""
        return json.loads(self.body)


def _log_file() -> Path:
    """Make an empty file for the log of a node."""
    with tempfile.NamedTemporaryFile(prefix="dayfly-", suffix=".log", delete=False) as file:
        return Path(file.name)


def _release_of(code: Path) -> tuple[int, int]:
    """Return the major and minor version of a checkout or of an unpacked wheel."""
    packages = code if (code / "pyproject.toml").exists() else code / "dayfly"
    ((major, minor),) = re.findall(r'VERSION = "(\d+)\.(\d+)', (packages / "node/version.py").read_text())
    return int(major), int(minor)


def _loosening(arguments: list[str], code: Path) -> list[str]:
    """Return the flags with which a key guards only the links, and tokens guard only the client port."""
    if _release_of(code) < (0, 16):  # These releases are that open by default, and lack the flags.
        return []
    flags = {argument.partition("=")[0] for argument in map(str, arguments)}
    if flags & {"--config", "--open"}:
        return []
    if "--key-file" in flags:
        return [] if "--private" in flags else ["--no-private"]
    guards = {"--private", "--read-token"}
    if flags & {"--lan", "--peer"}:
        guards |= {"--write-token", "--auth-password"}
    return ["--open"] if flags & guards else []


@dataclass
class NodeProcess:
    """A node that runs as its own process.

    `prefix` is a command that starts it, such as `unshare --mount`. `code` is the folder with its code: this
    checkout or another release.

    In tests, a node without these two starts as a copy of another process (see `tests.forked`). Set `forked`
    to False to test how Python itself starts or ends. Benchmarks never use copies.

    `alone` tells at each start whether the node has no peer to wait for. A copy is then ready at once. All
    other nodes wait as long as in production, because tests rely on a ready node having met its peers.

    `constants` and `prepare` are for a copy, as in `Forked`. With `ca`, requests use HTTPS.

    A test names only the protection that it is about: `--key-file` comes with `--no-private`, and tokens
    without a key come with `--open`. With `exact`, the node gets nothing but `arguments`.
    """

    arguments: list[str]
    port: int
    prefix: tuple[str, ...] = ()
    code: Path = ROOT
    process: subprocess.Popen[bytes] | Forked | None = None
    log: Path = field(default_factory=_log_file)
    forked: bool = field(default_factory=lambda: "pytest" in sys.modules and "PYTEST_VERSION" in os.environ)
    alone: Callable[[], bool] = lambda: False
    constants: dict[str, object] = field(default_factory=dict)
    prepare: Callable[[], None] | None = None
    ca: Path | None = None
    exact: bool = False

    @property
    def url(self) -> str:
        """The HTTP address of the node."""
        return f"{'https' if self.ca else 'http'}://127.0.0.1:{self.port}"

    @property
    def pid(self) -> int:
        """The process id."""
        assert self.process is not None
        return self.process.pid

    @property
    def starts_as_copy(self) -> bool:
        """Whether the fork server starts the node."""
        return self.forked and not self.prefix and self.code == ROOT

    @property
    def all_arguments(self) -> list[str]:
        """What follows `dayfly up`."""
        return [*self.arguments, *([] if self.exact else _loosening(self.arguments, self.code))]

    def start(self) -> Self:
        """Start the process, but do not wait until it is ready."""
        environment = {k: v for k, v in os.environ.items() if not k.startswith("DAYFLY_")}
        environment["PYTHONPATH"] = str(self.code.absolute())
        if self.starts_as_copy:
            constants = dict(self.constants)
            if self.alone():
                constants["cluster.engine.readiness.ALONE_GRACE_S"] = ALONE_GRACE_S
            with self.log.open("ab") as log:
                self.process = Forked(
                    ["up", *self.all_arguments],
                    env=environment,
                    stdout=log,
                    stderr=log,
                    constants=constants,
                    prepare=self.prepare,
                )
            return self
        package = next(name for name in ("dayfly", "node") if (self.code / name / "__main__.py").exists())
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.prefix, sys.executable, "-m", package, "up", *self.all_arguments],
                cwd="/",  # The checkout may have a `dayfly.toml` of the user.
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        return self

    def connect(self, source: str = "127.0.0.1") -> socket.socket:
        """Open a connection from the address `source`."""
        client = socket.create_connection(("127.0.0.1", self.port), ANSWER_S_MAX, (source, 0))
        if self.ca is None:
            return client
        return ssl.create_default_context(cafile=self.ca).wrap_socket(client, server_hostname="127.0.0.1")

    def ask(self, method: str, path: str, body: bytes | str | None = None, **headers: str) -> Answer:
        """Send one request. Write header names with underscores, such as `content_type`."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=ANSWER_S_MAX)
        try:
            if self.ca is not None:
                connection.sock = self.connect()
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body, named)
            answer = connection.getresponse()
            return Answer(answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read())
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        """Get a JSON document."""
        return self.ask("GET", path).json()

    def post(self, raw: str, id: str | None = None) -> dict[str, Any]:
        """Post a record and check that it is accepted."""
        body = json.dumps({"raw": raw} | ({} if id is None else {"id": id}))
        answer = self.ask("POST", "/v1/records", body, content_type="application/json")
        assert answer.status in (200, 201), answer
        result: dict[str, Any] = answer.json()
        return result

    def post_batch(self, raws: list[str], prefix: str, **headers: str) -> None:
        """Post many records with ids `<prefix><number>` and check that all are accepted.

        `headers` are as in `ask`.
        """
        for start in range(0, len(raws), 5000):
            lines = [
                json.dumps({"id": f"{prefix}{start + i}", "raw": raw})
                for i, raw in enumerate(raws[start : start + 5000])
            ]
            headers["content_type"] = "application/x-ndjson"
            answer = self.ask("POST", "/v1/records", "\n".join(lines), **headers)
            assert answer.status == 200, answer
            assert all(json.loads(line)["status"] == 201 for line in answer.body.splitlines())

    def listing(self) -> list[dict[str, str]]:
        """Return all records, read through the route of the original broadcaster."""
        records: list[dict[str, str]] = self.ask("POST", "/listAllRecentData").json()["data_list"]
        return records

    @property
    def answers(self) -> bool:
        """Whether the node answers that it is ready."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            return self.ask("GET", "/readyz").status == 200
        return False

    @property
    def records(self) -> int:
        """The number of records on the node."""
        return int(self.get("/v1/node")["records"])

    @property
    def peers(self) -> list[dict[str, Any]]:
        """The peers that the node is linked with."""
        return [p for p in self.get("/v1/peers")["peers"] if p["state"] in ("up", "suspect")]

    def wait_ready(self) -> Self:
        """Wait until the node is ready."""

        def ready() -> bool:
            assert self.process is not None
            assert self.process.poll() is None, f"the node ended: {self.log.read_text()}"
            return self.answers

        wait_until(ready, f"the node on {self.port} is ready", START_TIMEOUT_S)
        return self

    def wait_logged(self, text: str) -> None:
        """Wait for a text in the log. A thread writes it, so a line can come after the response."""
        wait_until(lambda: text in self.log.read_text(), f"the node on {self.port} logs {text!r}")

    def signal(self, number: int) -> None:
        """Send the process a signal."""
        os.kill(self.pid, number)

    def kill(self) -> None:
        """Kill the process without warning, like a power cut, and wait until it has ended."""
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError):
                self.process.send_signal(signal.SIGKILL)
            self.process.wait()


class Cluster:
    """A few nodes that find each other by multicast on this machine. Each cluster has its own name.

    `code` is the folder with the code that new nodes run. Change it to add nodes of another release.
    `constants` replaces intervals in new nodes of this checkout, as in `Forked`.
    """

    def __init__(self, *options: str) -> None:
        self.name = f"test-{secrets.token_hex(4)}"
        self.group = f"239.255.77.78:{free_port(socket.SOCK_DGRAM)}"
        self.options = options
        self.code = ROOT
        self.constants: dict[str, object] = {}
        self.nodes: list[NodeProcess] = []

    def add(self, *options: str, multicast: bool = True) -> NodeProcess:
        """Start one more node, but do not wait until it is ready."""
        port = free_port()
        arguments = ["--http", f"127.0.0.1:{port}", "--cluster", self.name, "--log-format", "json"]
        arguments += ["--multicast", self.group if multicast else "off", *self.options, *options]
        node = NodeProcess(arguments, port, code=self.code, constants=dict(self.constants))
        if https_files is not None:
            node.ca, key = https_files
            arguments += ["--http-cert", str(node.ca), "--http-key", str(key)]
        # These flags name nodes that may be outside this object.
        apart = {"--join", "--cluster", "--multicast"}.isdisjoint([*self.options, *options])
        node.alone = lambda: apart and all(other is node for other in self.nodes)
        self.nodes.append(node.start())
        return node

    def start(self, count: int) -> list[NodeProcess]:
        """Start nodes and wait until each is linked to all others."""
        for _ in range(count):
            self.add()
        self.wait_linked()
        return self.nodes

    def wait_linked(self, timeout_s: float = 60.0) -> None:
        """Wait until every node is ready and linked to all others."""
        for node in self.nodes:
            node.wait_ready()
        others = len(self.nodes) - 1
        for node in self.nodes:
            wait_until(partial(_has_peers, node, others), f"{node.port} has {others} peers", timeout_s)

    def wait_equal(self, count: int, timeout_s: float = 60.0) -> float:
        """Wait until every node has `count` records. Then check that all have the same ones."""
        waited_s = wait_until(
            lambda: all(n.records == count for n in self.nodes),
            f"every node holds {count} records: {[n.records for n in self.nodes]}",
            timeout_s,
        )
        first = self.nodes[0].listing()
        assert all(n.listing() == first for n in self.nodes[1:])
        return waited_s

    def close(self) -> None:
        """Kill all nodes and delete their logs."""
        for node in self.nodes:
            node.kill()
            if node.log.is_file():
                lines = node.log.read_text(errors="replace").splitlines()
                caught_failures.extend(line for line in lines if "a part of the node has failed" in line)
            node.log.unlink(missing_ok=True)


def _has_peers(node: NodeProcess, count: int) -> bool:
    return len(node.peers) == count


@contextlib.contextmanager
def cluster(*options: str) -> Generator[Cluster]:
    """Make a cluster and kill its nodes when the block ends. All nodes get `options`."""
    made = Cluster(*options)
    try:
        yield made
    finally:
        made.close()
