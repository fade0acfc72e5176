"""The routes for videos and jobs, on one real node with the real ffmpeg."""

import json
import subprocess
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path
from typing import Any
from urllib.parse import urljoin
from xml.etree import ElementTree

import pytest

from api.apps.media.player import SHAKA
from tests.api.nodes import lone_node
from tests.clips import Kind, clip, make, needs_ffmpeg, numbered
from tests.dayfly.commands import dayfly, on_terminal
from tests.files import put
from tests.processes import Answer, NodeProcess, wait_until
from tests.videos import Gate, file_count, wait_video

pytestmark = needs_ffmpeg

VIDEO = "/v1/videos/trip%2Ffilm.mp4"


@pytest.fixture(scope="module")
def gate(tmp_path_factory: pytest.TempPathFactory) -> Gate:
    return Gate(tmp_path_factory.mktemp("gate"))


@pytest.fixture(scope="module")
def node(gate: Gate) -> Generator[NodeProcess]:
    """Start a node that has encoded one video."""
    with lone_node(*gate.options, "--http-origin", "https://friend.example") as started:
        assert put(started, "trip/film.mp4", clip("plain.mp4"))["video"] == VIDEO
        wait_video(started, "trip/film.mp4")
        yield started


def post_job(node: NodeProcess, file_path: str) -> Answer:
    return node.ask("POST", "/v1/jobs", json.dumps({"resource_id": "r-7", "file_path": file_path}))


def representations(node: NodeProcess) -> list[tuple[str, Any]]:
    """Return the path and the element `SegmentBase` of each file in the manifest for DASH."""
    root = ElementTree.fromstring(node.ask("GET", f"{VIDEO}/manifest.mpd").body)  # noqa: S314 - our own
    return [(urljoin(f"{VIDEO}/", r[0].text), r[1]) for r in root.findall(".//{*}Representation")]


@pytest.mark.heavy
def test_the_manifest_for_dash_names_exactly_the_bytes_of_each_index(node: NodeProcess) -> None:
    assert len(representations(node)) == 2
    for path, base in representations(node):
        index = node.ask("GET", path, range=f"bytes={base.get('indexRange')}")
        assert (index.status, index.headers["content-type"]) == (206, "video/mp4")
        assert index.body[:8] == len(index.body).to_bytes(4) + b"sidx"


@pytest.mark.heavy
def test_a_foreign_player_finds_every_picture_through_hls(node: NodeProcess) -> None:
    command = "ffprobe -v error -count_packets -show_entries stream=codec_name,nb_read_packets -of json"
    found = subprocess.check_output([*command.split(), f"{node.url}{VIDEO}/master.m3u8"])
    packets = {s["codec_name"]: int(s["nb_read_packets"]) for s in json.loads(found)["streams"]}
    assert packets["h264"] == 9 * 10
    assert packets["aac"] >= 9 * 48_000 // 1024


def test_another_site_can_read_a_quality_only_with_the_tag_from_the_manifest(node: NodeProcess) -> None:
    """A foreign web page cannot guess the tag, so it cannot read the videos."""

    def allowed(path: str, origin: str = "https://evil.example") -> str | None:
        return node.ask("GET", path, origin=origin).headers.get("access-control-allow-origin")

    tagged = representations(node)[0][0]
    assert (allowed(tagged), allowed(tagged, "https://friend.example")) == ("*", "https://friend.example")
    for guess in ("", "/manifest.mpd", "/master.m3u8", "/v0.mp4", "/v0.mp4?result=", "/v0.mp4?result=00"):
        assert allowed(VIDEO + guess) is None


def test_clients_neither_see_nor_write_the_records_of_jobs(node: NodeProcess) -> None:
    for path in ("/v1/records", "/v1/files", "/listAllRecentData"):
        assert b".media" not in node.ask("GET", path).body
    claim = f".media/{node.get(VIDEO)['key']}/try/1"
    assert node.ask("GET", f"/v1/records/{claim}").status == 404
    for method, route in (("PUT", "records"), ("PUT", "files"), ("DELETE", "records")):
        assert node.ask(method, f"/v1/{route}/{claim}", "x").json()["code"] == "bad-id"
    assert post_job(node, "a0.mp4").status == 404


def test_an_id_can_look_like_the_name_of_a_quality(node: NodeProcess) -> None:
    put(node, "twin/v0.mp4", clip("plain.mp4"))
    view = wait_video(node, "twin%2Fv0.mp4")
    assert node.ask("GET", view["poster"]).body.startswith(b"\xff\xd8")


@pytest.mark.parametrize(
    ("request_line", "status"),
    [
        ("GET /v1/videos/nothing", 404),
        (f"GET {VIDEO}/v7.mp4", 404),
        (f"GET {VIDEO}/v7.m3u8", 404),
        (f"GET {VIDEO}/v0.mp4?result=other", 404),
        (f"GET {VIDEO}?wait=soon", 400),
        ("GET /v1/jobs?state=tired", 400),
        ("POST /v1/jobs", 400),
        ("POST /v1/jobs/nothing/retry", 404),
        ("DELETE /v1/jobs/nothing", 404),
        ("PUT /v1/files/a.mp4?encode=later", 400),
    ],
)
def test_a_wrong_request_is_refused(node: NodeProcess, request_line: str, status: int) -> None:
    assert node.ask(*request_line.split()).json()["status"] == status


def test_the_message_of_the_old_encoder_names_a_file_of_the_cluster(node: NodeProcess) -> None:
    for name in ("trip/film.mp4", "film.mp4"):
        answer = post_job(node, name)
        assert (answer.status, answer.headers["location"], answer.json()["resource_id"]) == (
            200,
            VIDEO,
            "r-7",
        )
    for path in ("/etc/passwd", "../film.mp4", "a/../../b", "http://127.0.0.1/a.mp4", "file:/etc/passwd"):
        assert post_job(node, path).status == 400


@pytest.mark.heavy
def test_a_file_that_does_not_look_like_a_video_gets_a_job_only_if_asked(node: NodeProcess) -> None:
    assert "video" not in put(node, "song.mp3", b"la la")
    assert node.get("/v1/videos/song.mp3")["code"] == "not-media"
    assert post_job(node, "song.mp3").status == 202
    dead = wait_video(node, "song.mp3", "dead")
    assert node.get("/v1/jobs?state=dead") == {"jobs": [dead], "more": False}
    assert node.get("/v1/jobs?limit=1") == {"jobs": [dead], "more": True}
    assert post_job(node, "song.mp3").status == node.get("/v1/videos/song.mp3/manifest.mpd")["status"] == 415
    wait_until(lambda: b'dayfly_jobs{state="dead"} 1.0' in node.ask("GET", "/metrics").body, "it is counted")


@pytest.mark.parametrize(
    ("name", "options", "told", "type"),
    [
        ("tv.ts", "", "text/vnd.trolltech.linguist", "video/mp2t"),
        ("dvd.vob", "-ar 48000", "application/octet-stream", "video/mpeg"),
    ],
)
@pytest.mark.heavy
def test_a_video_gets_a_job_whatever_the_client_has_guessed(node, name, options, told, type):
    file = put(node, name, make(name, Kind(f"-r 25 {options}", seconds=1)), content_type=told)
    assert (file["type"], wait_video(node, name)["duration_s"]) == (type, pytest.approx(1, abs=0.15))


@pytest.mark.parametrize("name", ["vite.config.mts", "app.ts"])
def test_typescript_gets_no_job(node, name):
    file = put(node, name, b"export default {}\n", content_type="video/mp2t")
    assert (file["type"], file.get("video", "")) == ("text/plain", "")
    assert node.get(f"/v1/videos/{name}")["code"] == "not-media"


@pytest.mark.heavy
def test_send_waits_for_a_transport_stream_and_says_what_is_left_out(node, tmp_path):
    (tmp_path / "two.ts").write_bytes(make("two.ts", Kind("-r 25 -map 0 -map 1 -map 1", seconds=1)))
    sent = dayfly(
        "send", str(tmp_path / "two.ts"), "--wait", DAYFLY_NODE=node.url, XDG_CACHE_HOME=str(tmp_path)
    )
    assert (sent.code, sent.lines[-1]["state"]) == (0, "ready")
    assert "two.ts: only sound track 1 of 2 is used" in sent.err


@pytest.mark.heavy
def test_cancel_kills_the_encoder_and_ends_a_wait(node: NodeProcess, gate: Gate) -> None:
    gate.hold.touch()
    put(node, "slow.mp4", numbered(clip("plain.mp4"), 1))
    gate.wait_running(1)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(node.get, "/v1/videos/slow.mp4?wait=60s")
        wait_until(lambda: node.get("/v1/node")["feeds"]["open"].get("poll") == 1, "the request waits")
        key = node.get("/v1/videos/slow.mp4")["key"]
        assert (
            node.ask("DELETE", f"/v1/jobs/{key}").json()["state"] == waiting.result()["state"] == "cancelled"
        )
    gate.wait_running(0)
    gate.hold.unlink()


@pytest.mark.heavy
def test_the_legacy_upload_route_starts_a_job_and_retracting_removes_all_of_it(node: NodeProcess) -> None:
    before = file_count(node), node.records
    head = b'--cut\r\nContent-Disposition: form-data; name="file"; filename="blob"\r\n\r\n'
    form = head + numbered(clip("plain.mp4"), 2) + b"\r\n--cut--\r\n"
    assert (
        node.ask("POST", "/upload/42", form, content_type="multipart/form-data; boundary=cut").status == 201
    )
    wait_video(node, "42")
    assert node.ask("DELETE", "/v1/files/42").status == 200
    assert node.ask("GET", "/v1/videos/42/v0.mp4").status == 410
    wait_until(lambda: file_count(node) == before[0] and node.records <= before[1] + 1, "all of it is gone")


@pytest.mark.heavy
def test_a_node_without_ffmpeg_says_so_and_begins_when_it_is_installed(tmp_path: Path) -> None:
    with lone_node("--ffmpeg", str(tmp_path / "ffmpeg")) as node:
        assert "correct --ffmpeg" in node.get(put(node, "a.mp4", clip("plain.mp4"))["video"])["detail"]
        Gate(tmp_path)
        wait_video(node, "a.mp4")


@pytest.mark.heavy
def test_the_commands_wait_list_retry_and_cancel(node: NodeProcess, gate: Gate, tmp_path: Path) -> None:
    def run(*arguments: str) -> tuple[int, dict[str, str]]:
        result = dayfly(*arguments, DAYFLY_NODE=node.url, XDG_CACHE_HOME=str(tmp_path))
        return result.code, {line["id"]: line["state"] for line in result.lines if "state" in line}

    good, bad = tmp_path / "good.mp4", tmp_path / "bad.mp4"
    good.write_bytes(numbered(clip("plain.mp4"), 3))
    bad.write_bytes(b"no video")
    gate.hold.touch()
    assert run("send", str(good), "--wait", "--timeout", "1s")[0] == 4
    assert run("jobs", "cancel", "good.mp4") == (0, {"good.mp4": "cancelled"})
    gate.hold.unlink()
    assert run("jobs", "retry", node.get("/v1/videos/good.mp4")["key"]) == (0, {"good.mp4": "waiting"})
    assert run("send", str(good), "--wait") == (0, {"good.mp4": "ready"})
    assert run("send", str(bad), "--wait") == (4, {"bad.mp4": "dead"})
    assert run("jobs", "cancel", "good.mp4") == run("jobs", "retry", "nothing.mp4") == (1, {})
    assert "bad.mp4: the file is incomplete" in on_terminal("jobs", "--state", "dead", "--node", node.url)


def test_the_player_is_the_file_that_its_page_describes(node: NodeProcess) -> None:
    served = node.ask("GET", "/static/vendor/shaka-player.js").body
    assert sha256(served).hexdigest() in (SHAKA.parent / "README.md").read_text()


@pytest.mark.heavy
def test_no_route_of_jobs_describes_a_file_to_a_client_that_may_not_read() -> None:
    with lone_node("--read-token", "eye", "--encoders", "0", "--name", "attic") as node:
        put(node, "payroll.mp4", clip("plain.mp4"))
        asked = json.dumps({"file_path": "payroll.mp4"})
        full = json.loads(node.ask("POST", "/v1/jobs", asked, authorization="Bearer eye").body)
        assert full["name"] == "payroll.mp4"
        job = f"/v1/jobs/{full['key']}"
        for answer, status, state in (
            (post_job(node, "payroll.mp4"), 202, full["state"]),
            (node.ask("DELETE", job), 200, "cancelled"),
            (node.ask("POST", f"{job}/retry"), 200, full["state"]),
        ):
            told = {name: value for name, value in json.loads(answer.body).items() if value}
            assert told.pop("resource_id", "r-7") == "r-7"
            assert (answer.status, told) == (status, {"state": state})
            assert "location" not in answer.headers
        assert node.ask("GET", "/v1/jobs").status == 401


@pytest.mark.heavy
def test_a_posted_name_means_its_newest_version_unless_it_is_exact() -> None:
    with lone_node("--encoders", "0") as node:
        first, second = (put(node, "one.mp4?version=1&encode=no", data)["id"] for data in (b"1", b"2"))
        text = node.ask("POST", "/v1/records", "a text does not hide the file", dayfly_series="one.mp4")
        assert text.status == 201
        assert post_job(node, "one.mp4").json()["id"] == second != first
        assert node.get("/v1/videos/one.mp4")["state"] == "waiting"
        assert node.get("/v1/videos/one.mp4?exact=1")["state"] == "cancelled"
        for id in (first, second):
            assert node.ask("POST", "/v1/jobs?exact=1", json.dumps({"file_path": id})).json()["id"] == id
        put(node, "trip/two.mp4", b"3")
        assert node.ask("POST", "/v1/jobs?exact=1", '{"file_path": "two.mp4"}').status == 404
