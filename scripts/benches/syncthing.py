"""Two Syncthing devices that share one folder, and talk only to each other, over loopback."""

import http.client
import json
import os
import secrets
import signal
import subprocess
import time
from collections.abc import Generator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import listens
from tests.processes import free_port, wait_until

TIMEOUT_S = 600.0

# Each request costs the receiver CPU time, so a shorter pause would slow it down.
POLL_S = 0.02

# What is not named has Syncthing's default, which includes a sync of each file. Its low priority is off, so
# that other programs disturb it no more than they disturb Dayfly.
_CONFIG = """<configuration version="36">
<folder id="bench" path="{folder}" type="sendreceive" rescanIntervalS="0" fsWatcherEnabled="false">
  <device id="{id}"/><device id="{peer_id}"/>
</folder>
<device id="{peer_id}" compression="metadata"><address>{peer_address}</address></device>
<gui enabled="true" tls="false"><address>127.0.0.1:{api_port}</address><apikey>{key}</apikey></gui>
<options>
  <listenAddress>tcp://127.0.0.1:{port}</listenAddress>
  <globalAnnounceEnabled>false</globalAnnounceEnabled>
  <localAnnounceEnabled>false</localAnnounceEnabled>
  <relaysEnabled>false</relaysEnabled>
  <natEnabled>false</natEnabled>
  <stunKeepaliveStartS>0</stunKeepaliveStartS>
  <autoUpgradeIntervalH>0</autoUpgradeIntervalH>
  <urAccepted>-1</urAccepted>
  <crashReportingEnabled>false</crashReportingEnabled>
  <startBrowser>false</startBrowser>
  <setLowPriority>false</setLowPriority>
</options>
</configuration>
"""


class Device:
    def __init__(self, home: Path) -> None:
        self.folder = home / "folder"
        self.port, self.api_port = free_port(), free_port()
        self._key = secrets.token_hex(16)
        self._command = ("syncthing", "serve", f"--home={home}", "--no-browser", "--no-restart")
        self._config = home / "config.xml"
        self._group = 0
        (self.folder / ".stfolder").mkdir(parents=True)
        generate = ("syncthing", "generate", f"--home={home}", "--no-default-folder", "--skip-port-probing")
        subprocess.run(generate, check=True, capture_output=True)
        self.id = subprocess.check_output((*self._command, "--device-id"), text=True).strip()

    @contextmanager
    def running(self, peer: Device, *, dials: bool) -> Generator[None]:
        """Only one side dials, because two connections at once can cancel each other."""
        address = f"tcp://127.0.0.1:{peer.port}" if dials else "dynamic"
        own = {name: getattr(self, name) for name in ("folder", "id", "port", "api_port")}
        self._config.write_text(_CONFIG.format(**own, key=self._key, peer_id=peer.id, peer_address=address))
        environment = os.environ | {"STNOUPGRADE": "1"}
        with subprocess.Popen(
            self._command, env=environment, stdout=subprocess.DEVNULL, process_group=0
        ) as monitor:
            self._group = monitor.pid
            try:
                wait_until(lambda: listens(self.api_port) and listens(self.port), "Syncthing listens")
                yield
            finally:
                os.killpg(monitor.pid, signal.SIGKILL)

    def cpu_s(self) -> float:
        """The work is done by a child of the process that was started."""
        lists = Path(f"/proc/{self._group}/task").glob("*/children")
        children = [int(pid) for each in lists for pid in each.read_text().split()]
        return sum(map(exact_cpu_s, [self._group, *children]))

    def ask(self, method: str, path: str) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self.api_port, timeout=TIMEOUT_S)
        try:
            connection.request(method, f"/rest/{path}", headers={"X-API-Key": self._key})
            response = connection.getresponse()
            body = response.read()
        finally:
            connection.close()
        if response.status != 200:
            raise RuntimeError(f"Syncthing answers {path} with {response.status}: {body!r}")
        return json.loads(body or "null")

    def is_idle_with(self, count: int) -> bool:
        status = self.ask("GET", "db/status?folder=bench")
        return (status["localFiles"], status["needTotalItems"], status["state"]) == (count, 0, "idle")

    def is_connected(self, peer: Device) -> bool:
        return bool(self.ask("GET", "system/connections")["connections"][peer.id]["connected"])


def time_syncthing(home: Path, source: Path, count: int) -> tuple[float, float, Path]:
    """Time from the request to scan until the second device has the `count` files of `source`.

    Return the wall time, the CPU time of both devices, and the copy.
    """
    first, second = Device(home / "first"), Device(home / "second")
    with ExitStack() as stack:
        stack.enter_context(second.running(first, dials=False))
        stack.enter_context(first.running(second, dials=True))
        wait_until(lambda: first.is_connected(second) and second.is_connected(first), "the devices connect")
        wait_until(lambda: first.is_idle_with(0) and second.is_idle_with(0), "the first scans are over")
        time.sleep(1)  # they exchange their settings and empty indexes
        stack.callback(source.rename(first.folder / source.name).rename, source)
        before_s, began_s = first.cpu_s() + second.cpu_s(), time.monotonic()
        first.ask("POST", "db/scan?folder=bench")
        while not second.is_idle_with(count):
            if time.monotonic() - began_s > TIMEOUT_S:
                raise RuntimeError(f"Syncthing has not copied the folder within {TIMEOUT_S:g} s")
            time.sleep(POLL_S)
        wall_s = time.monotonic() - began_s
        return wall_s, first.cpu_s() + second.cpu_s() - before_s, second.folder / source.name
