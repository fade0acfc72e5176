"""Videos in a real browser: every kind of clip, the loss of the serving node, and the panel of jobs."""

import signal
from collections.abc import Generator
from typing import NamedTuple

import pytest
from playwright.sync_api import Browser, expect

from tests.clips import FILMS, NO_FILMS, clip, make, needs_ffmpeg, no_film, numbered
from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import OpenTab, single
from tests.dashboard.tab import Tab
from tests.dashboard.viewer import LONG_FILM, WAIT_MS, Viewer
from tests.files import put
from tests.processes import Cluster, NodeProcess, cluster, wait_until
from tests.videos import Gate, wait_video

pytestmark = [pytest.mark.heavy, needs_ffmpeg]


class Cinema(NamedTuple):
    """Two nodes without data directories. `screen` never encodes. The other node does, behind `gate`."""

    nodes: Cluster
    screen: NodeProcess
    gate: Gate


@pytest.fixture(scope="module")
def cinema(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Generator[Cinema]:
    gate = Gate(tmp_path_factory.mktemp("gate"))
    with cluster() as nodes:
        nodes.add("--name", "studio", *gate.options)
        screen = nodes.add("--encoders", "0")
        nodes.wait_linked()
        yield Cinema(nodes, screen, gate)


@pytest.fixture
def tab(browser: Browser, cinema: Cinema) -> Generator[Tab]:
    """Open a tab. Fail if the page breaks its policy, or asks a host that is not a node."""
    with browser.new_page() as page:
        opened = Tab(page, cinema.screen.url)
        yield opened
    cinema.gate.hold.unlink(missing_ok=True)
    allowed = tuple(f"asked another host: {url}" for url in ("blob:", *(n.url for n in cinema.nodes.nodes)))
    assert [trouble for trouble in opened.troubles if not trouble.startswith(allowed)] == []


@pytest.mark.parametrize("name", FILMS)
def test_every_kind_of_film_plays_and_seeks_from_a_node_that_did_not_encode_it(
    cinema: Cinema, tab: Tab, name: str
) -> None:
    put(cinema.nodes.nodes[0], name, clip(name))
    view, sizes = wait_video(cinema.screen, name), FILMS[name].qualities
    assert tuple((q["width"], q["height"]) for q in view.get("qualities", [])) == sizes
    assert (view["node"], "poster" in view, "detail" in view) == ("studio", bool(sizes), "damaged" in name)
    viewer = Viewer(tab.page, tab.url + view["play"])
    viewer.seek(6.5)
    for width, height in sizes:
        if len(sizes) > 1:
            viewer.pause(2.5)
            tab.page.select_option("#quality", str(height))
        viewer.wait(f"video.videoWidth === {width} && video.videoHeight === {height}")
    viewer.seek(4.5)
    assert viewer.streams


@pytest.mark.parametrize("name", NO_FILMS)
def test_a_file_that_is_no_film_is_dead_after_one_try(cinema: Cinema, name: str) -> None:
    put(cinema.nodes.nodes[0], name, no_film(name, f"{cinema.screen.url}/v1/files/plain.mp4"))
    assert [each["code"] for each in wait_video(cinema.screen, name, "dead")["tries"]] == [NO_FILMS[name]]


def test_the_original_plays_before_any_job_and_gives_way_in_a_pause(cinema: Cinema, tab: Tab) -> None:
    put(cinema.nodes.nodes[0], "trip/day%201.mp4?encode=no", numbered(clip("plain.mp4"), 1))
    view = wait_video(cinema.screen, "trip/day%201.mp4", "cancelled")
    viewer = Viewer(tab.page, f"{tab.url}/play/trip/day%201.mp4")
    assert (view["tries"], viewer.streams) == ([], False)
    viewer.wait("video.readyState === 4")
    tab.page.evaluate("() => { video.playbackRate = 0; }")  # it counts as playing, and never ends
    cinema.screen.ask("POST", f"/v1/jobs/{view['key']}/retry")
    expect(tab.page.locator("#job")).to_contain_text("Ready: 90p", timeout=WAIT_MS)
    assert not viewer.streams
    tab.page.evaluate("() => { video.pause(); video.currentTime = 5; }")
    viewer.wait("video.currentSrc.startsWith('blob:') && video.paused && video.currentTime === 5")
    assert violations(tab) == []
    # The player may be loading just now, and then complains in the console about each node that refuses.
    tab.console_counts = False
    cinema.screen.ask("DELETE", view["original"])
    expect(tab.page.locator("#state")).to_have_text("This video was retracted.", timeout=WAIT_MS)
    assert viewer.value("video.readyState") == 0


def test_the_first_version_plays_after_a_second(cinema: Cinema, tab: Tab) -> None:
    studio = cinema.nodes.nodes[0]
    put(studio, "redone.mp4?version=1", numbered(clip("plain.mp4"), 71))
    first = wait_video(cinema.screen, "redone.mp4")
    put(studio, "redone.mp4?version=1&encode=no", numbered(clip("plain.mp4"), 72))
    wait_until(
        lambda: cinema.screen.ask("GET", "/v1/videos/redone.mp4").json()["id"] != "redone.mp4", "it arrives"
    )
    view = cinema.screen.ask("GET", "/v1/videos/redone.mp4?exact=1").json()
    assert view["key"] == first["key"]
    assert cinema.screen.ask("GET", view["original"]).body == numbered(clip("plain.mp4"), 71)
    assert [cinema.screen.ask("GET", view[part]).status for part in ("hls", "poster")] == [200, 200]
    viewer = Viewer(tab.page, tab.url + view["play"])
    viewer.seek(6.5)
    assert viewer.streams


def test_an_upload_that_the_browser_cannot_show_begins_when_it_is_ready(cinema: Cinema, tab: Tab) -> None:
    cinema.gate.hold.touch()
    tab.page.goto(f"{tab.url}/testpage")
    film = clip("old.avi") + b"\0\0"
    tab.page.set_input_files("input", {"name": "older.avi", "mimeType": "video/avi", "buffer": film})
    tab.page.click("button:text-is('Upload')")
    expect(tab.page.locator("#state")).to_contain_text("cannot show the original", timeout=WAIT_MS)
    cinema.gate.hold.unlink()
    tab.page.wait_for_function("() => video.currentTime > 0.3", timeout=WAIT_MS)


def test_a_browser_without_media_source_gets_hls(cinema: Cinema, tab: Tab) -> None:
    if not tab.page.evaluate("document.createElement('video').canPlayType('application/vnd.apple.mpegurl')"):
        pytest.skip("this Chromium has no player for HLS")
    put(cinema.screen, "phone.mp4", clip("plain.mp4"))
    tab.page.add_init_script("delete window.MediaSource")
    viewer = Viewer(tab.page, tab.url + wait_video(cinema.screen, "phone.mp4")["play"])
    viewer.seek(6.5)
    assert viewer.value("video.currentSrc.endsWith('master.m3u8')")


def test_the_panel_cancels_and_retries(cinema: Cinema, open_tab: OpenTab) -> None:
    cinema.gate.hold.touch()
    put(cinema.screen, "%3Cb%3E.mp4", numbered(clip("plain.mp4"), 2))
    dashboard = open_tab(cinema.screen)
    row = dashboard.page.locator("#videos li", has_text="<b>.mp4")
    expect(row).to_contain_text("Encoding on studio", timeout=WAIT_MS)
    assert violations(dashboard) == []
    row.get_by_role("button", name="Cancel").click()
    expect(row).to_contain_text("cancelled", timeout=WAIT_MS)
    cinema.gate.hold.unlink()
    row.get_by_role("button", name="Retry").click()
    expect(row).to_contain_text("Ready: 90p", timeout=WAIT_MS)
    link = dashboard.page.get_by_role("link", name="Play <b>.mp4")
    link.scroll_into_view_if_needed()
    expect(link.locator("img")).to_have_js_property("naturalWidth", 160)


def test_a_film_plays_on_a_node_that_needs_a_token(browser: Browser, cinema: Cinema) -> None:
    login = {"authorization": "Bearer only-for-readers"}
    with single("--read-token", "only-for-readers", *cinema.gate.options) as node:
        put(node, "a.mp4", clip("plain.mp4"))
        wait_until(lambda: b"dash" in node.ask("GET", "/v1/videos/a.mp4", **login).body, "it is ready")
        assert node.ask("GET", "/v1/videos/a.mp4/v0.mp4").status == 401
        with browser.new_page() as page:
            page.goto(f"{node.url}/play/a.mp4")
            page.fill("#sign-in-secret", "only-for-readers")
            page.press("#sign-in-secret", "Enter")
            page.get_by_role("button", name="Log out").wait_for()
            assert Viewer(page, f"{node.url}/play/a.mp4").streams


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_the_film_plays_on_when_its_node_fails(cinema: Cinema, tab: Tab, fault: signal.Signals) -> None:
    doomed = cinema.nodes.add("--encoders", "0")
    cinema.screen.ask("PUT", "/v1/files/long.mp4", make("long.mp4", LONG_FILM))
    wait_video(doomed.wait_ready(), "long.mp4")
    viewer, tab.node_goes = Viewer(tab.page, f"{doomed.url}/play/long.mp4"), True
    viewer.wait("video.buffered.end(0) > 18")
    doomed.signal(fault)
    viewer.wait(f"video.currentTime > {viewer.value('video.currentTime')} + 1")
    assert viewer.loaded_s < 80
    viewer.seek(80)
    assert viewer.streams
    assert str(doomed.port) not in tab.page.inner_text("#state")
    doomed.kill()
