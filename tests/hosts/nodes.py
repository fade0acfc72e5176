"""Run nodes on the hosts of the test network.

The test talks to each node over the loopback interface of the node's own host. So this always works, even if
the network between the hosts is broken. Every node ends together with the test process, even if that is
killed.
"""

import contextlib
import http.client
import json
import os
import signal
import time
from collections.abc import Generator
from functools import partial
from pathlib import Path

from tests.hosts.ledger import Ledger
from tests.hosts.namespaces import move_process_into
from tests.hosts.network import Host
from tests.processes import Answer, Cluster, NodeProcess, wait_until

LONG = os.environ.get("DAYFLY_TEST_LONG", "") not in ("", "0")
"""Whether to run the long form of the tests. The short form only shows that the feature works."""

HTTP_PORT, PEER_PORT = 8080, 7946


def seconds(short: float, long: float) -> float:
    """Return how long a step lasts: `short` seconds, or `long` seconds with `DAYFLY_TEST_LONG=1`."""
    return long if LONG else short


class HostNode(NodeProcess):
    """A node on a host. `names` is the file that this host uses as /etc/hosts, or None for the file of this
    machine.

    Start it from the main thread, because the node is killed when the thread that started it ends.
    """

    def __init__(self, host: Host, arguments: list[str], port: int, names: Path | None) -> None:
        super().__init__(arguments, port, prepare=partial(move_process_into, host.space.path))
        self.host = host
        if names is not None:
            bind = 'mount --bind "$0" /etc/hosts && exec "$@"'
            self.prefix = ("unshare", "--mount", "sh", "-c", bind, str(names))

    def start(self) -> HostNode:
        """Start the process on its host, without waiting until it answers."""
        if self.starts_as_copy:
            return super().start()
        if "setpriv" not in self.prefix:
            self.prefix = ("setpriv", "--pdeathsig", "KILL", *self.prefix)
        with self.host.space.entered():
            return super().start()

    def ask(self, method: str, path: str, body: bytes | str | None = None, **headers: str) -> Answer:
        """Send one HTTP request to the node, from its own host."""
        with self.host.space.entered():
            return super().ask(method, path, body, **headers)

    @property
    def up(self) -> list[str]:
        """Return the ids of the peers with which the node is linked."""
        return [p["id"] for p in self.get("/v1/peers")["peers"] if p["state"] == "up"]

    @property
    def listens(self) -> bool:
        """Return whether the node answers. Fail if its process has ended."""
        assert self.process is not None
        assert self.process.poll() in (None, -signal.SIGKILL), f"the node ended: {self.log.read_text()}"
        with contextlib.suppress(OSError, http.client.HTTPException):
            return self.ask("GET", "/healthz").status == 200
        return False

    def logged(self, event: str) -> int:
        """Return how often an event is in the node's log."""
        return sum(f'"event": "{event}"' in line for line in self.log.read_text().splitlines())


class HostCluster(Cluster):
    """Nodes on several hosts, and a ledger of the records that they accepted."""

    def __init__(self, *options: str) -> None:
        super().__init__(*options)
        self.hosted: list[HostNode] = []
        self.ledger = Ledger()

    def add_on(
        self,
        host: Host,
        *options: str,
        multicast: bool = True,
        names: Path | None = None,
        ports: tuple[int, int] = (HTTP_PORT, PEER_PORT),
    ) -> HostNode:
        """Start a node on a host. `ports` are its ports for HTTP and for peers."""
        arguments = ["--lan", "--http", f"0.0.0.0:{ports[0]}", "--peer", f"0.0.0.0:{ports[1]}"]
        arguments += ["--cluster", self.name, "--name", f"host{host.number}", "--log-format", "json"]
        arguments += ["--multicast", self.group if multicast else "off", *self.options, *options]
        node = HostNode(host, arguments, ports[0], names)
        node.constants = dict(self.constants)
        self.nodes.append(node.start())
        self.hosted.append(node)
        return node

    def wait_listening(self) -> float:
        """Wait until every node answers. Return how many seconds this took."""
        return wait_until(lambda: all(n.listens for n in self.hosted), "every node answers", 60)

    def wait_up(self, timeout_s: float = 30.0) -> float:
        """Wait until every node is linked with all others. Return how many seconds this took."""
        began = time.monotonic()
        for node in self.hosted:
            left_s = began + timeout_s - time.monotonic()
            wait_until(partial(self._sees_all, node), f"{node.arguments} is linked with all others", left_s)
        return time.monotonic() - began

    def wait_complete(self, timeout_s: float, since_s: float | None = None) -> float:
        """Wait until every node lists exactly the records that it must list, and all lists have the same
        bytes.

        Args:
            timeout_s: how long it may take.
            since_s: measure the time from here, in monotonic seconds; None for now.

        Returns:
            the seconds it took.
        """
        began = time.monotonic() if since_s is None else since_s
        for node in self.hosted:
            what = f"the node on host {node.host.number} lists the right records"
            try:
                wait_until(partial(self._complete, node), what, began + timeout_s - time.monotonic())
            except AssertionError as error:
                raise AssertionError(f"{error}; {self.ledger.difference(node.listing())}") from None
        took_s = time.monotonic() - began
        lists = {node.ask("POST", "/listAllRecentData").body for node in self.hosted}
        assert len(lists) == 1, "the lists have the same records in a different order"
        return took_s

    def _complete(self, node: HostNode) -> bool:
        return node.records == len(self.ledger) and not self.ledger.difference(node.listing())

    def _sees_all(self, node: HostNode) -> bool:
        return len(node.up) == len(self.hosted) - 1

    def settle(self) -> None:
        """Wait until all nodes are linked and hold all records."""
        self.wait_up(60)
        self.wait_complete(60)

    def logs(self) -> str:
        """Return the logs of all nodes, sorted by time, with one line for each event."""
        lines: list[tuple[str, str]] = []
        for node in self.hosted:
            for line in node.log.read_text().splitlines():
                with contextlib.suppress(ValueError):
                    entry = json.loads(line)
                    lines.append((str(entry.get("timestamp", "")), f"host{node.host.number} {line}"))
        return "\n".join(line for _, line in sorted(lines))


@contextlib.contextmanager
def host_cluster(*options: str) -> Generator[HostCluster]:
    """Provide a cluster for the length of a `with` block. If the test fails, print the logs of all nodes."""
    made = HostCluster(*options)
    try:
        yield made
    except BaseException:
        print(made.logs())
        raise
    finally:
        made.close()


def lan_node(cluster, host, hostname, *options, port=8080):
    arguments = ["--lan", "--cluster", cluster.name, "--log-format", "json", *options]
    node = HostNode(host, arguments, port, None)
    node.prefix += ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', hostname)
    cluster.nodes.append(node.start())
    cluster.hosted.append(node)
    return node


def ask(host, address, method, path, port=8080, **headers):
    with host.space.entered(), contextlib.closing(http.client.HTTPConnection(address, port, 10)) as client:
        client.request(method, path, headers={k.replace("_", "-"): v for k, v in headers.items()})
        answer = client.getresponse()
        return answer.status, answer.headers, answer.read()
