"""Take the pictures in docs/screenshots: the dashboard of a small cluster on a desktop and a phone.

  .venv/bin/python scripts/screenshots.py

This needs the development environment and chromium.
"""

import math
import secrets
import shutil
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from playwright.sync_api import Browser, Page, ViewportSize, expect, sync_playwright  # noqa: E402

from cluster.keys.cluster_key import ClusterKey  # noqa: E402
from tests.processes import Cluster, NodeProcess, cluster, use_temporary_state_folder  # noqa: E402

FOLDER = ROOT / "docs" / "screenshots"
NAMES = ("laptop", "nas", "raspberry-pi", "web-server")
SIZES = {"wide": ViewportSize(width=1366, height=940), "narrow": ViewportSize(width=390, height=844)}
THEMES = ("light", "dark")
SCALE = 1.5  # sharp on most screens, and about 300 KB at most
VALUES = 60


def main() -> None:
    chromium = shutil.which("chromium")
    if chromium is None:
        sys.exit("chromium is missing; install it")
    FOLDER.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory() as folder, cluster() as nodes, sync_playwright() as playwright:
        key = Path(folder, "key")
        key.touch(0o600)
        key.write_text(ClusterKey(secrets.token_bytes(32)).line)
        nodes.name = "home-lab"
        for name in NAMES:
            nodes.add("--name", name, "--key-file", str(key))
        nodes.wait_linked()
        act(nodes)
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
        for size in SIZES:
            page = open_page(browser, nodes, size)
            for theme in THEMES:
                page.emulate_media(color_scheme="dark" if theme == "dark" else "light")
                page.screenshot(path=FOLDER / f"{size}-{theme}.png")
            page.close()
        browser.close()


def open_page(browser: Browser, nodes: Cluster, size: str) -> Page:
    page = browser.new_page(viewport=SIZES[size], device_scale_factor=SCALE)
    page.goto(f"{nodes.nodes[0].url}/")
    page.wait_for_selector("#health[data-state=up]")
    page.wait_for_selector(".summary figure")
    page.wait_for_selector(".topics .unread")
    expect(page.locator("#expected .state")).to_have_count(2, timeout=15_000)
    return page


def act(nodes: Cluster) -> None:
    """Post alerts, a value with its history, two expected reports and a file."""
    _, nas, pi, web = nodes.nodes
    send(nas, "PUT", "/v1/series/backups/nightly?in=26h&back=The+backup+ran", "No backup since yesterday")
    send(web, "PUT", "/v1/series/certs/renewal?in=12h&back=Renewed", "The certificates were not renewed")
    send(web, "POST", "/alerts", "The shop answers again.", title="Resolved", tags="white_check_mark")
    send(pi, "POST", "/home", "The washing machine has finished.", tags="basket")
    send(nas, "PUT", "/v1/files/reports/disk-usage.csv", "volume,used\n" + "/srv/photos,0.91\n" * 3000)
    deployed = "Version **2.4.1** is live on 3 hosts: https://example.org/releases"
    send(web, "POST", "/deploys", deployed, title="Shop deployed", tags="rocket", markdown="yes")
    for n in range(VALUES):
        celsius = 19 + n / 25 + 1.5 * math.sin(n / 7) + 0.2 * math.sin(n * 1.3)
        send(pi, "PUT", "/v1/series/home/temperature", f"{celsius:.1f}")
        time.sleep(0.1)  # the plot's axis is time
    full = "/srv/photos is 91 % full, and grows by 2 % a day."
    send(nas, "POST", "/alerts", full, title="Disk almost full", priority="high", tags="warning,storage")


def send(node: NodeProcess, method: str, path: str, body: str, **headers: str) -> None:
    answer = node.ask(method, path, body, **headers)
    if answer.status >= 300:
        sys.exit(f"{method} {path}: {answer.status} {answer.body!r}")


if __name__ == "__main__":
    use_temporary_state_folder()
    main()
