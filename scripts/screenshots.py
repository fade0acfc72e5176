"""Take the pictures in docs/screenshots: the dashboards of the demo and of a cluster with checks.

  .venv/bin/python scripts/screenshots.py [wide] [narrow] [check] [cluster]

Name the pictures whose page has changed; without a name, all are renewed. They show no version, so a release
needs no new ones. This needs the development environment and chromium.
"""

import math
import os
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from playwright.sync_api import Browser, Page, ViewportSize, expect, sync_playwright  # noqa: E402

from cluster.keys.cluster_key import ClusterKey  # noqa: E402
from tests.dayfly.demos import running_demo  # noqa: E402
from tests.processes import Cluster, NodeProcess, cluster, use_temporary_state_folder  # noqa: E402
from tests.programs import running  # noqa: E402

FOLDER = ROOT / "docs" / "screenshots"
NAMES = ("laptop", "nas", "raspberry-pi", "web-server")
SIZES = {"wide": ViewportSize(width=1366, height=768), "narrow": ViewportSize(width=390, height=844)}
SCALE = 1.5  # sharp on most screens, and under 350 KB
VALUES = 60
CHECKS = {
    "apps/nextcloud": "in=15m",
    "backups/nightly": "cron=30+2+*+*+*&tz=Europe/Berlin",
    "backups/offsite": "in=8d&keep_output=1",
    "backups/photos": "in=26h",
    "certs/renewal": "in=12h",
    "db/dump": "cron=0+4+*+*+1-5&tz=Europe/Berlin",
    "db/vacuum": "in=26h",
    "home/weather": "in=15m&failures=3",
    "nas/smart": "in=26h",
    "router/alive": "in=15m",
    "site/build": "cron=@hourly",
    "web/updates": "in=8d",
}
REPORTS = 20
PICTURES = ("wide", "narrow", "check", "cluster")


def main() -> None:
    if unknown := set(sys.argv[1:]) - set(PICTURES):
        sys.exit(f"there is no picture {min(unknown)!r}; choose from {', '.join(PICTURES)}")
    chromium = shutil.which("chromium")
    if chromium is None:
        sys.exit("chromium is missing; install it")
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (
        TemporaryDirectory() as folder,
        ThreadingHTTPServer(("127.0.0.1", 0), Accept) as receiver,
        cluster() as nodes,
        sync_playwright() as playwright,
    ):
        key = Path(folder, "key")
        key.touch(0o600)
        key.write_text(ClusterKey(secrets.token_bytes(32)).line)
        nodes.name = "home-lab"
        for name in NAMES:
            watched = () if name == "laptop" else ("--down-after", "5m")
            nodes.add("--name", name, "--key-file", str(key), "--data-dir", str(Path(folder, name)), *watched)
        nodes.wait_linked()
        add_destination(nodes.nodes[1], receiver)
        act(nodes)
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        for size in SIZES:
            page = open_page(browser, nodes, size)
            take(page, size, "light" if size == "wide" else "dark")
            page.locator("#checks").get_by_role("link", name="backups/offsite").click()
            page.wait_for_selector("#runs .plot")
            if size == "wide":
                take(page, "check", "light")
            page.close()
        take_demo(browser)
        browser.close()


def take_demo(browser: Browser) -> None:
    """Take the demo's page after a restarted node has caught up."""
    with running_demo("--cluster", "demo-8080", first_port=8080) as demo:
        demo.wait_ready()
        page = browser.new_page(viewport=SIZES["wide"], device_scale_factor=SCALE)
        page.goto(demo.wait_for("up", "amber")["http"])
        post(page, "greeting", "hello")
        os.kill(demo.wait_for("up", "birch")["pid"], signal.SIGTERM)
        arguments = shlex.split(demo.wait_for("down")["command"].partition(" up ")[2])
        post(page, "build-41", "the build is green")
        post(page, "order-7", '{"item": "lamp", "count": 2}')
        with running(sys.executable, "-m", "dayfly", "up", *arguments):
            page.wait_for_selector("#map-news:not(:empty)")
            post(page, "door-1", "the door is open")
            page.wait_for_selector("#map .pulses:empty", state="attached")
            take(page, "cluster", "light")


def post(page: Page, id: str, raw: str) -> None:
    page.fill("#post-id", id)
    page.fill("#post-raw", raw)
    page.click("#post-send")
    page.wait_for_selector("#post-raw:placeholder-shown")


def take(page: Page, name: str, theme: Literal["light", "dark"]) -> None:
    if name not in (sys.argv[1:] or PICTURES):
        return
    page.evaluate("document.getElementById('subtitle').hidden = true")  # It has the version.
    page.emulate_media(color_scheme=theme)
    page.screenshot(path=FOLDER / f"{name}-{theme}.png")


class Accept(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response_only(204)
        self.end_headers()


def add_destination(node: NodeProcess, receiver: ThreadingHTTPServer) -> None:
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    url, name = f"http://127.0.0.1:{receiver.server_port}/", node.get("/v1/node")["name"]
    command = [sys.executable, "-m", "dayfly", "notify", "add", "phone", url, "--node", name]
    subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.DEVNULL)


def open_page(browser: Browser, nodes: Cluster, size: str) -> Page:
    page = browser.new_page(viewport=SIZES[size], device_scale_factor=SCALE)
    page.goto(f"{nodes.nodes[0].url}/")
    page.wait_for_selector("#health[data-state=up]", state="attached")
    if size == "wide":  # A phone shows values on another page, and only those on the screen get a plot.
        page.wait_for_selector("#values .plot")
    page.wait_for_selector(".topics .unread:not([hidden])")
    expect(page.locator("#line")).to_have_text("1 failed", timeout=15_000)
    return page


def act(nodes: Cluster) -> None:
    """Report to checks, and post alerts, a value with its history and a file."""
    _, nas, pi, web = nodes.nodes
    for name, options in CHECKS.items():
        for n in range(REPORTS):
            took_s = round(700 + 9 * n + 90 * math.sin(n))
            path = f"/v1/series/{name}?{options}&back=It+ran+again&took={took_s}s"
            send(nas, "PUT", path, f"No report from {name}")
    send(nas, "PUT", "/v1/checks/nas/scrub?in=32d", "")
    output = "sending incremental file list\nrsync: connection timed out"
    send(nas, "POST", "/v1/ping/backups/offsite/30", output, **{"dayfly-took": "120s"})
    send(nas, "POST", "/v1/ping/home/weather/7", "curl: could not connect")
    send(nas, "PUT", "/v1/pauses/db/vacuum?for=2h", "")
    send(web, "POST", "/alerts", "The shop answers again.", title="Resolved")
    send(pi, "POST", "/home", "The washing machine has finished.")
    send(nas, "PUT", "/v1/files/reports/disk-usage.csv", "volume,used\n" + "/srv/photos,0.91\n" * 3000)
    deployed = "Version **2.4.1** is live on 3 hosts: https://example.org/releases"
    send(web, "POST", "/deploys", deployed, title="Shop deployed", markdown="yes")
    for n in range(VALUES):
        celsius = 19 + n / 25 + 1.5 * math.sin(n / 7) + 0.2 * math.sin(n * 1.3)
        send(pi, "PUT", "/v1/series/home/temperature", f"{celsius:.1f} °C")
        time.sleep(0.1)  # the plot's axis is time
    full = "/srv/photos is 91 % full, and grows by 2 % a day."
    send(nas, "POST", "/alerts", full, title="Disk almost full", priority="high", tags="warning,storage")


def send(node: NodeProcess, method: str, path: str, body: str, **headers: str) -> None:
    answer = node.ask(method, path, body.encode(), **headers)
    if answer.status >= 300:
        sys.exit(f"{method} {path}: {answer.status} {answer.body!r}")


if __name__ == "__main__":
    use_temporary_state_folder()
    main()
