"""Files in a browser: send them from the dashboard, see and hear them, and be safe from hostile ones."""

import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import Browser, Route, expect

from tests.dashboard.accessibility import violations
from tests.dashboard.conftest import OpenTab, Scheme, single
from tests.dashboard.uploads import drop, says
from tests.files import MIB, copy_on, put
from tests.processes import ROOT, Cluster, cluster
from tests.slow_disk import SlowDisk
from tests.system.durable import durable_node, running
from validator.manifest import FILE_TYPE

pytestmark = pytest.mark.heavy

PICTURE = ROOT / "docs" / "screenshots" / "wide-light.png"


def made_by_ffmpeg(path: Path, source: str, *options: str) -> bytes:
    """Make a sound or a film. Skip the test if ffmpeg is missing."""
    if not shutil.which("ffmpeg"):
        pytest.skip("ffmpeg is not installed")
    subprocess.run(["ffmpeg", "-v", "error", "-f", "lavfi", "-i", source, *options, path], check=True)
    return path.read_bytes()


@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 375)])
def test_a_picture_is_chosen_with_the_keyboard(
    demo: Cluster, open_tab: OpenTab, scheme: Scheme, width: int
) -> None:
    """Each node gets a bar, the picture appears in the list, and axe finds nothing."""
    tab, name = open_tab(demo.nodes[0], scheme=scheme, width=width), f"<b>{scheme * 30}é.png"
    tab.view("files")
    with tab.page.expect_file_chooser() as chooser:
        tab.page.press("#files-choose", "Enter")
    chooser.value.set_files({"name": name, "mimeType": "image/png", "buffer": PICTURE.read_bytes()})
    says(tab, "on 3/3 nodes")
    for node in ("amber", "birch", "cedar"):
        expect(tab.page.get_by_role("progressbar", name=node)).to_have_js_property("value", 1)
    tab.view("records")
    tab.page.get_by_role("link", name=name).scroll_into_view_if_needed()
    tab.page.wait_for_function("() => document.querySelector('.file img').naturalWidth > 0")
    assert violations(tab) == []
    assert tab.page.evaluate("document.documentElement.scrollWidth") <= width
    tab.view("files")
    tab.page.press(".upload button", "Enter")
    expect(tab.page.locator("#files-choose")).to_be_focused()


def test_a_dropped_file_survives_a_break_and_can_be_cancelled(open_tab: OpenTab) -> None:
    """The page also asks for credentials, and shows a refusal in the words of the node."""
    with single("--write-token", "sesame", "--files-max", "4MiB") as node:
        tab, held = open_tab(node), list[Route]()
        tab.refusals = tab.node_goes = True
        tab.page.route("**/v1/uploads/*", lambda route: held.append(route), times=1)
        drop(tab, "cancelled", 3 * MIB)
        tab.page.fill("#sign-in-secret", "sesame")
        with tab.page.expect_request("**/v1/uploads/*"):
            tab.page.press("#sign-in-secret", "Enter")
        with tab.page.expect_response(lambda response: response.request.method == "DELETE"):
            tab.page.get_by_role("button", name="Cancel cancelled").click()
        held[0].abort()
        tab.page.route("**/v1/uploads/*", lambda route: route.abort("connectionreset"), times=1)
        drop(tab, "dropped", 251 * 10_000)
        says(tab, "on 1/1 node")
        assert node.records == 1
        assert node.ask("GET", "/v1/files/dropped").body == bytes(range(251)) * 10_000
        drop(tab, "dropped", 0)
        says(tab, "0 bytes on 1/1 node, as the newest version of dropped")
        drop(tab, "large", 5 * MIB)
        says(tab, "--files-max")
        tab.close()
        tab.troubles = [trouble for trouble in tab.troubles if "status of 413" not in trouble]


def test_uploads_wait_during_a_break_unless_they_are_cancelled_or_unreadable(open_tab, tmp_path):
    paths = [
        tmp_path / name for name in ("cancelled", "removed", "removed-in-queue", "begun.jpg", "queued.jpg")
    ]
    for path in paths:
        path.write_text(path.name)
    with single() as node:
        tab = open_tab(node)
        tab.console_counts = False
        results = tab.page.locator(".upload .result")
        left = tab.page.locator("#uploads-left")
        tab.page.route("**/v1/uploads?*", lambda route: route.fulfill(status=502))
        tab.page.set_input_files("#files-input", paths[:3])
        says(tab, "Waiting to continue: the node answered 502")
        expect(left).to_have_text("3 uploads to go. Keep this page open.")
        tab.page.get_by_role("button", name="Cancel cancelled").click()
        says(tab, "Waiting to continue")
        paths[1].unlink()
        paths[2].unlink()
        tab.page.unroute("**/v1/uploads?*")
        expect(results).to_have_text(["The browser cannot read this."] * 2)

        tab.page.route("**/v1/uploads/*", lambda route: route.abort("connectionreset"))
        tab.page.set_input_files("#files-input", paths[3:])
        says(tab, "Waiting to continue: the node does not answer")
        assert node.records == 0
        node.kill()  # without a data directory, it forgets the upload that has begun
        tab.page.unroute("**/v1/uploads/*")
        node.start().wait_ready()
        expect(results.filter(has_text="on 1/1 node")).to_have_count(2)
        expect(left).to_have_text("2 uploads failed.")
        expect(left).to_be_visible()
        stored = [node.ask("GET", f"/v1/files/{record['id']}").body for record in node.listing()]
        assert sorted(stored) == [b"begun.jpg", b"queued.jpg"]
        tab.close()


def test_files_go_into_the_open_topic_and_no_picture_replaces_another(
    open_tab: OpenTab, tmp_path: Path
) -> None:
    with single() as node:
        tab = open_tab(node)
        tab.refusals = True
        tab.page.goto(f"{node.url}/photos")
        tab.follows()

        def choose(name: str, content: bytes) -> set[str]:
            """Return the ids that are new afterwards."""
            before = {record["id"] for record in node.listing()}
            tab.page.set_input_files("#files-input", {"name": name, "mimeType": "", "buffer": content})
            says(tab, "on 1/1 node")
            tab.page.locator(".upload button").dispatch_event("click")
            return {record["id"] for record in node.listing()} - before

        # An inbox outlasts the record, so even the first of a name needs a mark.
        pictures = [bytes(MIB) + middle + bytes(MIB) for middle in (b"one", b"two")]
        for picture in pictures:
            (id,) = choose("IMG (1).jpg", picture)
            assert re.fullmatch(r"photos/IMG \(1\)-\w{8}\.jpg", id)
            assert node.ask("GET", f"/v1/files/{quote(id)}").body == picture
        assert [choose("IMG (1).jpg", picture) for picture in pictures] == [set(), set()]
        (tmp_path / "trip").mkdir()
        (tmp_path / "trip" / "a.jpg").write_bytes(b"five")
        tab.page.set_input_files("#folder-input", tmp_path / "trip")
        says(tab, "under photos/trip/ on 1/1 node")
        tab.close()


def test_a_sound_plays_and_a_false_manifest_is_text(demo: Cluster, open_tab: OpenTab, tmp_path: Path) -> None:
    """The page of another node shows both."""
    put(demo.nodes[0], "tone.wav", made_by_ffmpeg(tmp_path / "tone.wav", "sine=duration=2"))
    demo.nodes[0].ask("PUT", "/v1/records/no-file", "null", dayfly_type=FILE_TYPE)
    tab = open_tab(demo.nodes[1])
    expect(tab.row("no-file").locator(".payload")).to_have_text("null")
    tab.row("tone.wav").locator("audio").press("Space")
    tab.page.wait_for_function("() => document.querySelector('audio').currentTime > 0")


def test_a_video_seeks_on_a_node_that_lacks_most_of_it(open_tab: OpenTab, tmp_path: Path) -> None:
    """The film would need more than a minute to arrive, but its end is shown before that."""
    source = "color=gray:s=640x360:r=5:d=60,noise=alls=100:allf=t"
    film = made_by_ffmpeg(
        tmp_path / "f.mp4", source, "-preset", "ultrafast", "-g", "1", "-qp", "25", "-movflags", "faststart"
    )
    assert len(film) > 30 * MIB
    with cluster("--file-rate", "500kB") as c:
        first, second = c.start(2)
        put(first, "f.mp4?encode=no", film)
        tab = open_tab(second)
        expect(tab.page.locator("#videos li")).to_contain_text("Not encoded.")
        with tab.page.expect_popup() as opened:
            tab.page.get_by_role("link", name="Play f.mp4").click()
        seek = """async (video) => {
            const event = (name) => new Promise((ok, fail) => { video[name] = ok; video.onerror = fail; });
            if (!video.readyState) await event("onloadedmetadata");
            video.pause();
            video.currentTime = 55;
            await event("onseeked");
            return [video.currentTime, video.videoWidth, video.readyState >= video.HAVE_CURRENT_DATA];
        }"""
        assert opened.value.locator("video").evaluate(seek) == [55, 640, True]
        assert copy_on(second, "f.mp4")["state"] == "fetching"
        tab.close()


SCRIPT = "<script>console.log('it ran')</script>"
HTML, SVG = f"<!doctype html>{SCRIPT}", f"<svg xmlns='http://www.w3.org/2000/svg'>{SCRIPT}</svg>"


@pytest.mark.parametrize(
    ("text", "type"),
    [
        (HTML, "text/html"),
        (SVG, "image/svg+xml"),
        (SVG, "text/xml"),
        (SVG, "video/x+xml"),
        (HTML, "text/plain"),
        (HTML, "image/png"),
    ],
)
def test_an_opened_upload_runs_no_script(browser: Browser, demo: Cluster, text: str, type: str) -> None:
    """The security policy alone is enough. Without it, HTML and SVG do run, so the test can fail."""
    node, id = demo.nodes[0], f"hostile/{type}"
    put(node, f"{id}?encode=no", text.encode(), content_type=type)

    def runs(path: str, *without: str) -> bool:
        def strip(route: Route) -> None:
            headers = {k: v for k, v in node.ask("GET", path).headers.items() if k not in without}
            route.fulfill(headers=headers | {"content-type": type}, body=text)

        with browser.new_page() as page:
            heard, ends = list[str](), list[object]()
            page.on("console", lambda message: heard.append(message.text))
            page.on("download", lambda download: ends.append(download))
            page.on("load", lambda loaded: ends.append(loaded))
            if without:
                page.route(f"{node.url}{path}", strip)
            page.evaluate("url => { setTimeout(() => { location = url }) }", f"{node.url}{path}")
            while not ends:
                page.wait_for_timeout(20)  # Playwright delivers events only during its own calls
            return "it ran" in heard

    path, guards = f"/v1/files/{id}", ("content-disposition", "content-security-policy")
    assert not runs(path)
    if type in ("text/html", "image/svg+xml"):
        assert [runs(path, guards[0]), runs(path, *guards)] == [False, True]
    node.ask("DELETE", path)


def test_slices_grow_although_the_syncs_of_each_take_over_half_a_second(open_tab, tmp_path):
    node = durable_node(tmp_path / "data")
    node.prefix = SlowDisk(tmp_path / "trace", sync_ms=200).prefix
    with running(node):
        tab, methods = open_tab(node.wait_ready()), []
        tab.page.on("request", lambda request: methods.append(request.method))
        drop(tab, "a.bin", 4 * MIB - 1)
        says(tab, "on 1/1 node")
        tab.close()
    assert methods.count("PATCH") <= 10  # Five are usual. The smallest slices would need 16.


def time_slices(tab, link_ms_per_kib=0, sync_ms=0):
    """Set what slices take by the page's clock, and list their KiB in `slices`. The first sync is free."""
    script = """([linkMsPerKib, slowSyncMs]) => {
        const real = fetch;
        let now = 0;
        window.slices = [];
        performance.now = () => now;
        window.fetch = async (path, options) => {
            const answer = await real(path, options);
            if (options?.method !== "PATCH") return answer;
            const syncMs = slices.length ? slowSyncMs : 0;
            slices.push(options.body.size / 1024);
            now += 20 + linkMsPerKib * slices.at(-1) + syncMs;
            const timed = new Response(null, answer);
            timed.headers.set("server-timing", `sync;dur=${syncMs}`);
            return timed;
        };
    }"""
    tab.page.evaluate(script, [link_ms_per_kib, sync_ms])


@pytest.mark.parametrize(
    ("times", "slices"),
    [
        pytest.param({"sync_ms": 600}, [256, 512, 1024, 2048], id="the disk becomes slow"),
        pytest.param({"link_ms_per_kib": 0.8}, [256, 512, 1024, 512, 1024], id="10 Mbit/s"),
        pytest.param({"link_ms_per_kib": 8, "sync_ms": 600}, [256] * 4, id="1 Mbit/s"),
    ],
)
def test_only_a_slow_link_keeps_slices_small(open_tab, times, slices):
    with single() as node:
        tab = open_tab(node)
        time_slices(tab, **times)
        drop(tab, "a.bin", sum(slices) * 1024)
        says(tab, "on 1/1 node")
        assert tab.page.evaluate("slices") == slices
        tab.close()


def test_slices_stay_within_the_body_limit_of_a_proxy(open_tab):
    script = """() => {
        const real = fetch;
        window.fetch = (path, options) =>
            options?.body?.size > limit ? new Response("", { status: 413 }) : real(path, options);
    }"""
    with single() as node:
        tab = open_tab(node)
        tab.page.evaluate(f"window.limit = {MIB}")
        tab.page.evaluate(script)
        time_slices(tab)
        for name, size in (("a.bin", 251 * 20_000), ("b.bin", 251 * 16_000)):
            drop(tab, name, size)
            says(tab, f"{size / MIB:.1f} MiB on 1/1 node")
            assert node.ask("GET", f"/v1/files/{name}").body == bytes(range(251)) * (size // 251)
        assert [kib for kib in tab.page.evaluate("slices") if kib > 1024] == [2048]
        tab.page.evaluate("window.limit = 1000")
        drop(tab, "c.bin", MIB)
        says(tab, "answered 413")
        tab.close()
