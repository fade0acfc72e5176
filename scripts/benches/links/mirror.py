"""A NATS server with a stream on disk, and beyond the link a leaf node that mirrors it, without TLS."""

import asyncio
import json
import subprocess
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import nats
from nats.js import JetStreamContext
from nats.js.api import ExternalStream, StreamSource

from scripts.benches.nodes import TIMEOUT_S, listens
from scripts.benches.report import Figures
from tests.hosts.thin_link import ThinLink
from tests.processes import wait_until

CLIENT_PORT = 4222
LEAF_PORT = 7422
MONITOR_PORT = 8222


def nats_version() -> str:
    return subprocess.check_output(["nats-server", "--version"], text=True).split(" v")[-1].strip()  # noqa: S607


class Mirror:
    """Stands in for `Sites` in the scenarios that NATS can run."""

    def __init__(self, link: ThinLink, folder: Path, stack: ExitStack) -> None:
        self.link = link
        self._folder = folder
        self._stack = stack
        self._run = stack.enter_context(asyncio.Runner()).run
        self._posted = 0
        self._sender = self._start(0, {"port": LEAF_PORT})
        self._run(self._sender.add_stream(name="till", subjects=["till"]))

    def start_receiver(self) -> None:
        """Link the leaf node before the mirror exists, which would otherwise wait for a retry."""
        remote = {"url": f"nats://{self.link.hosts[0].address}:{LEAF_PORT}"}
        # With its default of 1 s, NATS 2.15 never links at a round trip of 700 ms. Old ones lack the setting.
        if int(nats_version().split(".")[1]) >= 11:
            remote["first_info_timeout"] = "10s"
        receiver = self._start(1, {"remotes": [remote]})
        wait_until(self.is_linked, "the leaf node links")
        source = StreamSource("till", external=ExternalStream("$JS.site0.API"))
        self._run(receiver.add_stream(name="copy", mirror=source))

    def is_linked(self) -> bool:
        return any(leaf["subscriptions"] for leaf in self._ask_receiver("/leafz")["leafs"] or [])

    def post(self, texts: list[str]) -> None:
        async def publish() -> None:
            for text in texts:
                await self._sender.publish("till", text.encode())

        self._run(publish())
        self._posted += len(texts)

    def missing(self) -> int:
        return self._posted - self._ask_receiver("/jsz")["messages"]

    def faults(self) -> Figures:
        return {"links_ended": (self._folder / "site1.log").read_text().count("Leafnode connection closed")}

    def _start(self, side: int, leafnodes: dict[str, object]) -> JetStreamContext:
        store = self._folder / f"site{side}"
        settings = {
            "http_port": MONITOR_PORT,
            "log_file": f"{store}.log",
            "jetstream": {"store_dir": str(store), "domain": store.name},
            "leafnodes": leafnodes,
        }
        store.with_suffix(".conf").write_text(json.dumps(settings, indent=1))
        command = ["setpriv", "--pdeathsig", "KILL", "nats-server", "--config", f"{store}.conf"]
        with self.link.hosts[side].space.entered():
            server = self._stack.enter_context(subprocess.Popen(command))
            self._stack.callback(server.kill)
            wait_until(lambda: listens(CLIENT_PORT), "nats-server listens")
            client = self._run(nats.connect(f"nats://127.0.0.1:{CLIENT_PORT}", allow_reconnect=False))
        self._stack.callback(lambda: self._run(client.close()))
        return client.jetstream(timeout=TIMEOUT_S)

    def _ask_receiver(self, path: str) -> Any:
        with (
            self.link.hosts[1].space.entered(),
            closing(HTTPConnection("127.0.0.1", MONITOR_PORT, TIMEOUT_S)) as connection,
        ):
            connection.request("GET", path)
            return json.load(connection.getresponse())
