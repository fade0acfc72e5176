"""One browser and one cluster of three nodes for all tests of the dashboard.

Every tab is watched. If a script fails, the browser console shows an error, or the page sends a request to
another host, the test that opened the tab fails.
"""

import re
import shutil
from collections.abc import Generator
from contextlib import contextmanager
from typing import Literal, Protocol

import pytest
from playwright.sync_api import Browser, BrowserType, ViewportSize, sync_playwright

from tests.dashboard.tab import Tab
from tests.dashboard.viewer import AUTOPLAY
from tests.processes import Cluster, NodeProcess, cluster, free_port

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")

NAMED_HOST = "dayfly.test"
"""A name for this machine. For the browser it is another one, so it does not trust pages from there."""

NAMES = ("amber", "birch", "cedar")

Scheme = Literal["light", "dark"]
Motion = Literal["reduce", "no-preference"]


class OpenTab(Protocol):
    """A function that opens the dashboard of a node in a new tab."""

    def __call__(
        self,
        node: NodeProcess,
        *,
        width: int = 1280,
        scheme: Scheme = "light",
        motion: Motion = "no-preference",
    ) -> Tab:
        """Open the tab and wait until it shows live data."""
        ...


def _without_address_popups(chromium: BrowserType) -> str:
    """Return the option that turns off the popups of the address bar.

    Chromium loads them for each window, even a headless one, which takes most of a new tab's CPU time.
    Only the last `--disable-features` counts, so the option must repeat the features that Playwright names.
    """
    with chromium.launch(executable_path=CHROMIUM, args=["--no-sandbox"]) as plain:
        command = plain.new_browser_cdp_session().send("SystemInfo.getInfo")["commandLine"]
    option = re.findall(r"--disable-features=\S+", command)[-1]
    return f"{option},WebUIOmniboxPopup,WebUIOmniboxAimPopup"


@pytest.fixture(scope="session")
def browser() -> Generator[Browser]:
    """Start the system's Chromium without a window."""
    if CHROMIUM is None:
        pytest.skip("Chromium is not installed")
    with sync_playwright() as playwright:
        # Chromium's sandbox does not work in a container. We open only our own pages.
        started = playwright.chromium.launch(
            executable_path=CHROMIUM,
            args=[
                "--no-sandbox",
                f"--host-resolver-rules=MAP {NAMED_HOST} 127.0.0.1",
                _without_address_popups(playwright.chromium),
                *AUTOPLAY,
            ],
        )
        yield started
        started.close()


@pytest.fixture(scope="session")
def demo(browser: Browser) -> Generator[Cluster]:
    """Start three named nodes. They keep their addresses when they are restarted."""
    with cluster() as started:
        for name in NAMES:
            started.add("--name", name, "--peer", f"127.0.0.1:{free_port()}")
        started.wait_linked()
        yield started


@pytest.fixture
def open_tab(browser: Browser) -> Generator[OpenTab]:
    """Open tabs during a test. Afterwards, fail the test if anything went wrong in them."""
    tabs: list[Tab] = []

    def open_(
        node: NodeProcess, *, width: int = 1280, scheme: Scheme = "light", motion: Motion = "no-preference"
    ) -> Tab:
        size = ViewportSize(width=width, height=800)
        page = browser.new_page(viewport=size, color_scheme=scheme, reduced_motion=motion)
        tabs.append(Tab(page, node.url).open())
        return tabs[-1]

    yield open_
    for tab in tabs:
        tab.close()
    for tab in tabs:
        assert tab.troubles == []


@contextmanager
def single(*options: str) -> Generator[NodeProcess]:
    """Run one node without peers."""
    with cluster(*options) as started:
        yield started.add(multicast=False).wait_ready()
