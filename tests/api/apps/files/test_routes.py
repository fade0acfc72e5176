"""One real node accepts files, serves them as HTTP says, and refuses bad ones before their first byte."""

import hashlib
import json
import shutil
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.files import MIB, begin_request, folders, noise, post_manifest, put, status_of
from tests.processes import Answer, NodeProcess, wait_until

TEN = b"0123456789"
TAG = f'"{hashlib.sha256(TEN).hexdigest()}"'
LARGE = noise(20 * MIB + 7)
PATCH = {"tus_resumable": "1.0.0", "content_type": "application/offset+octet-stream"}


@pytest.fixture
def data_dir(tmp_path_factory: pytest.TempPathFactory, scheme: str) -> Path:
    return tmp_path_factory.getbasetemp() / f"file-routes-{scheme}"


@pytest.fixture
def node(shared_node, data_dir: Path) -> Iterator[NodeProcess]:
    is_new = not data_dir.exists()
    node = shared_node("--data-dir", str(data_dir), "--files-max", "100MiB", "--downloads-max", "3")
    if is_new:
        for id, data in (("ten", TEN), ("empty", b""), ("large", LARGE)):
            put(node, id, data)
    yield node
    assert "failed" not in node.log.read_text()


def run(*command: str | Path) -> bytes:
    if shutil.which(command[0]) is None:
        pytest.skip(f"{command[0]} is not installed")
    return subprocess.run(command, capture_output=True, check=True).stdout


def uploads_in(data_dir: Path) -> list[Path]:
    return [folder for folder in folders(data_dir) if folder.name.startswith("upload")]


@pytest.mark.heavy
@pytest.mark.parametrize("size", [0, 1, MIB - 1, MIB, MIB + 1, 2 * MIB])
@pytest.mark.also_https
def test_a_file_comes_back_as_it_was_sent(node: NodeProcess, size: int) -> None:
    data = noise(size)
    view, digest = put(node, f"sizes/{size}", data), hashlib.sha256(data)
    assert (view["name"], view["size"], view["sha256"]) == (str(size), size, digest.hexdigest())
    for path in (f"/v1/files/sizes/{size}", f"/videos/sizes/{size}", f"/v1/blobs/{digest.hexdigest()}"):
        answer = node.ask("GET", path)
        assert (answer.status, answer.body) == (200, data)
        assert answer.headers["repr-digest"] == f"sha-256=:{b64encode(digest.digest()).decode()}:"


@pytest.mark.parametrize(
    ("range", "more", "status", "part"),
    [
        # 14.1.2: byte ranges
        ("bytes=0-0", {}, 206, "0-0"),
        ("bytes=2-5", {}, 206, "2-5"),
        ("bytes=0-", {}, 206, "0-9"),
        ("bytes=9-", {}, 206, "9-9"),
        ("bytes=5-10", {}, 206, "5-9"),
        ("bytes=5-" + "9" * 40, {}, 206, "5-9"),
        ("bytes=002-005", {}, 206, "2-5"),
        ("bytes=-3", {}, 206, "7-9"),
        ("bytes=-11", {}, 206, "0-9"),
        ("BYTES=2-5", {}, 206, "2-5"),
        ("bytes=, 2-5 ,", {}, 206, "2-5"),
        # 14.1.1: not satisfiable
        ("bytes=10-", {}, 416, "*"),
        ("bytes=10-20", {}, 416, "*"),
        ("bytes=" + "9" * 40 + "-", {}, 416, "*"),
        ("bytes=-0", {}, 416, "*"),
        # 14.2: other units, invalid ranges and several ranges are ignored
        *((r, {}, 200, "") for r in ("pages=1-2", "bytes=5-2", "bytes=", "bytes=-", "bytes=a-b", "2-5")),
        *((r, {}, 200, "") for r in ("bytes=+1-2", "bytes=--1", "bytes=0-0,-1", "bytes=0-5,3-8")),
        # 13.1.5: If-Range needs the strong tag
        ("bytes=2-5", {"if_range": TAG}, 206, "2-5"),
        ("bytes=2-5", {"if_range": f"W/{TAG}"}, 200, ""),
        ("bytes=2-5", {"if_range": "Fri, 25 Dec 2026 00:00:00 GMT"}, 200, ""),
        ("bytes=10-", {"if_range": '"other"'}, 200, ""),
        # 14.2: other conditions come first
        ("bytes=10-", {"if_none_match": TAG}, 304, ""),
        ("bytes=2-5", {"if_none_match": '"other"'}, 206, "2-5"),
        ("bytes=2-5", {"if_match": TAG}, 206, "2-5"),
        ("bytes=2-5", {"if_match": "*"}, 206, "2-5"),
        ("bytes=2-5", {"if_match": f"W/{TAG}"}, 412, ""),
    ],
)
def test_ranges_follow_rfc_9110(
    node: NodeProcess, range: str, more: dict[str, str], status: int, part: str
) -> None:
    answer = node.ask("GET", "/v1/files/ten", range=range, **more)
    assert (answer.status, answer.headers.get("content-range", "")) == (status, part and f"bytes {part}/10")
    if status < 300:
        first, last = map(int, (part or "0-9").split("-"))
        assert answer.body == TEN[first : last + 1]
        assert (answer.headers["etag"], answer.headers["accept-ranges"]) == (TAG, "bytes")


@pytest.mark.also_https
def test_ranges_of_other_methods_and_of_empty_and_large_files(node: NodeProcess) -> None:
    head = node.ask("HEAD", "/v1/files/ten", range="bytes=2-5")
    assert (head.status, head.headers["content-length"]) == (200, "10")
    assert [node.ask("GET", "/v1/files/empty", range=r).status for r in ("bytes=0-", "bytes=-1")] == [
        416,
        200,
    ]
    across = node.ask("GET", "/v1/files/large", range=f"bytes={MIB - 3}-{3 * MIB}")
    assert across.body == LARGE[MIB - 3 : 3 * MIB + 1]
    # 14.5: a part must not be taken for the whole file
    assert node.ask("PUT", "/v1/files/part", b"56789", content_range="bytes 5-9/10").status == 400


def test_an_upload_can_be_repeated_but_not_changed(node: NodeProcess) -> None:
    assert [node.ask("PUT", "/v1/files/ten", data).status for data in (TEN, TEN[::-1])] == [200, 409]
    assert node.ask("GET", "/v1/files/ten").body == TEN


@pytest.mark.parametrize(
    ("line", "headers", "status"),
    [
        ("PUT /v1/files/fits", {}, 100),
        ("PUT /v1/files/huge", {"content_length": 480 * 2**40}, 507),
        ("PUT /v1/files/ten", {}, 409),
        ("PUT /v1/files/.media/x", {}, 400),
        ("PUT /v1/files/" + "x" * 300, {}, 400),
        ("PUT /v1/files/x?ttl=1s", {}, 400),
        ("PUT /v1/files/x?wait=some", {}, 400),
        ("PUT /v1/files/x?name=a%0D%0Ab", {}, 400),
        ("PUT /v1/files/x", {"content_encoding": "gzip"}, 415),
        ("PUT /v1/files/x", {"repr_digest": "sha-256=nonsense"}, 400),
        ("PUT /v1/files/x", {"origin": "https://other.example"}, 403),
        ("POST /upload/x", {"content_type": "multipart/form-data; boundary=b", "content_length": 2**40}, 413),
    ],
)
@pytest.mark.also_https
def test_a_refusal_comes_before_the_first_byte(
    node: NodeProcess, line: str, headers: dict[str, object], status: int
) -> None:
    sent = {"content_length": MIB, "expect": "100-continue", **headers}
    with begin_request(node, line, "127.0.0.1", **sent) as client:
        assert status_of(client) == status


@pytest.mark.also_https
def test_a_broken_or_wrong_upload_leaves_nothing(node: NodeProcess, data_dir: Path) -> None:
    wait_until(lambda: not uploads_in(data_dir), "earlier uploads are gone")
    before = node.get("/v1/node")["files"]["bytes"]
    with begin_request(node, "PUT /v1/files/broken", content_length=9 * MIB) as client:
        client.sendall(noise(2 * MIB))
        wait_until(lambda: bool(uploads_in(data_dir)), "the upload has begun")
    digest = f"sha-256=:{b64encode(hashlib.sha256(TEN).digest()).decode()}:"
    assert node.ask("PUT", "/v1/files/broken", b"other", content_digest=digest).json()["code"] == "bad-digest"
    wait_until(lambda: not uploads_in(data_dir), "both uploads are gone")
    assert node.get("/v1/node")["files"]["bytes"] == before
    put(node, "broken", TEN, repr_digest=digest)


@pytest.mark.parametrize(
    ("name", "kept"),
    [
        ("../../etc/passwd", "passwd"),
        ("..\\..\\a.exe", "a.exe"),
        ("..", "file"),
        ('ä"; x=".txt', 'ä"; x=".txt'),
    ],
)
def test_a_name_never_becomes_a_path(node: NodeProcess, data_dir: Path, name: str, kept: str) -> None:
    posted = node.ask("POST", f"/v1/files?name={quote(name)}", name.encode())
    assert posted.json()["name"] == kept
    disposition = node.ask("GET", posted.headers["location"]).headers["content-disposition"]
    assert disposition.endswith(f"UTF-8''{quote(kept)}")
    assert disposition.count('"') == 2
    assert all(set(f.name.removeprefix("upload")) <= set("0123456789abcdef-") for f in folders(data_dir))


@pytest.mark.parametrize("type", ["text/html", "image/svg+xml", "video/x+xml", "text/javascript"])
def test_a_browser_can_only_save_what_could_run(node: NodeProcess, type: str) -> None:
    """HTML and SVG would otherwise run in the origin of the dashboard."""
    assert put(node, type, b"<script></script>", content_type=type)["type"] == type
    headers = node.ask("GET", f"/v1/files/{type}").headers
    assert (headers["content-type"], headers["x-content-type-options"]) == (
        "application/octet-stream",
        "nosniff",
    )
    assert headers["content-disposition"].startswith("attachment")


@pytest.mark.heavy
def test_a_forged_manifest_takes_no_room_and_blocks_no_real_file(node: NodeProcess) -> None:
    """A manifest can promise any size, or claim the hash of another file."""
    data, before = noise(MIB + 5), node.get("/v1/node")["files"]["bytes"]
    sha256 = hashlib.sha256(data).hexdigest()
    post_manifest(node, "moon", size=480 * 2**40, sha256=sha256, pages=["0" * 64] * 15_360)
    post_manifest(node, "twin", size=len(data), sha256=sha256, pages=["0" * 64])
    post_manifest(node, "junk", size=-1)
    assert "at most 1 TiB" in node.get("/v1/files/moon")["detail"]
    assert node.ask("GET", "/v1/files/twin", range="bytes=-1").json()["code"] == "no-source"
    assert node.ask("GET", "/v1/files/junk").status == 404
    assert node.get("/v1/node")["files"]["bytes"] == before
    put(node, "real", data)
    assert node.ask("GET", f"/v1/blobs/{sha256}").body == data


def test_the_list_has_only_files_and_comes_in_pages(node: NodeProcess) -> None:
    put(node, "list/a", b"a")
    node.post("a text", "list/b")
    put(node, "list/c", b"c")
    first = node.get("/v1/files?prefix=list/&limit=1")
    second = node.get(f"/v1/files?prefix=list/&since={first['next']}")
    assert [(f["id"], f["chunks_here"]) for f in first["files"] + second["files"]] == [
        ("list/a", 1),
        ("list/c", 1),
    ]
    assert node.ask("GET", "/v1/files?prefix=list/", accept="application/x-ndjson").body.count(b"\n") == 2


@pytest.mark.also_https
def test_a_download_waits_for_a_slot_unless_its_client_can_fail_over(node: NodeProcess) -> None:
    with ExitStack() as clients:
        for _ in range(3):
            assert status_of(clients.enter_context(begin_request(node, "GET /v1/files/large"))) == 200
        waiting = begin_request(node, "GET /videos/ten")
        answer = node.ask("GET", "/videos/ten", prefer="health")
        assert (answer.status, answer.headers["retry-after"]) == (429, "2")
        assert answer.body.startswith(b"Too many requests\n3 downloads")
    with waiting:
        assert status_of(waiting) == 200
    node.wait_logged("3 downloads at once are the maximum")
    assert b'dayfly_http_turned_away_total{why="crowded"} 1.0' in node.ask("GET", "/metrics").body


@pytest.mark.heavy
@pytest.mark.also_https
def test_retracting_cuts_a_download_and_spares_the_same_bytes_under_another_id(node: NodeProcess) -> None:
    put(node, "mistake", LARGE)
    with begin_request(node, "GET /v1/files/mistake") as client, client.makefile("rb") as reader:
        assert status_of(client) == 200
        assert node.ask("DELETE", "/v1/files/mistake").status == 200
        assert len(reader.read()) < len(LARGE)
    assert (
        node.ask("GET", "/v1/files/mistake").status == node.ask("PUT", "/v1/files/mistake", b"").status == 410
    )
    assert node.ask("GET", "/v1/files/large").body == LARGE


@pytest.mark.heavy
def test_curl_and_wget_upload_and_continue(node: NodeProcess, tmp_path: Path) -> None:
    data, path = noise(3 * MIB), tmp_path / "photo.jpg"
    path.write_bytes(data)
    assert json.loads(run("curl", "-T", path, f"{node.url}/v1/files/"))["type"] == "image/jpeg"
    lines = run("curl", "-F", f"a=@{path}", "-F", "note=text", "-F", f"b=@{path}", f"{node.url}/v1/files")
    assert [json.loads(line)["sha256"] for line in lines.splitlines()] == [
        hashlib.sha256(data).hexdigest()
    ] * 2
    for command in (("curl", "-C", "-", "-o"), ("wget", "--continue", "-O")):
        path.write_bytes(bytes(MIB + 1))
        run(*command, path, f"{node.url}/v1/files/photo.jpg")
        assert path.read_bytes() == bytes(MIB + 1) + data[MIB + 1 :]


def test_the_routes_of_the_predecessors_keep_their_formats(node: NodeProcess) -> None:
    form = ("curl", "-F", f"file=@{__file__}")
    answer = json.loads(run(*form, f"{node.url}/upload"))
    assert (answer["status"], answer["message"]) == (200, "file uploaded with success")
    refused = node.ask("POST", "/upload", b"no form")
    assert refused.status == refused.json()["status"] == 400
    assert run(*form, f"{node.url}/upload/clip") == b"Uploaded successfully"
    assert node.ask("GET", "/videos/clip").body == Path(__file__).read_bytes()
    assert node.ask("GET", "/videos/..%2Fjournal.sqlite").status == 404


def tus(node: NodeProcess, method: str, path: str, body: bytes = b"", **headers: str) -> Answer:
    return node.ask(method, path, body, **PATCH, **headers)


@pytest.mark.also_https
def test_a_new_request_takes_an_upload_over_from_a_dead_one(node: NodeProcess, data_dir: Path) -> None:
    wait_until(lambda: not uploads_in(data_dir), "earlier uploads are gone")
    data = noise(3 * MIB, "tus")
    path = tus(node, "POST", "/v1/uploads?id=resumed", upload_length=str(len(data))).headers["location"]
    with begin_request(node, f"PATCH {path}", content_length=len(data), upload_offset=0, **PATCH) as dead:
        dead.sendall(data[:MIB])
        wait_until(lambda: (uploads_in(data_dir)[0] / "bytes").stat().st_size == MIB, "1 MiB is written")
        assert tus(node, "HEAD", path).headers["upload-offset"] == str(MIB)
        assert status_of(dead) == 409
    assert tus(node, "PATCH", path, b"x", upload_offset="0").status == 409
    assert tus(node, "PATCH", path, data[MIB:], upload_offset=str(MIB)).status == 204
    assert node.ask("GET", tus(node, "HEAD", path).headers["content-location"]).body == data


def test_the_extensions_of_tus(node: NodeProcess) -> None:
    assert "creation-defer-length" in node.ask("OPTIONS", "/v1/uploads").headers["tus-extension"]
    assert node.ask("POST", "/v1/uploads", upload_length="1").status == 412
    begun = tus(
        node, "POST", "/v1/uploads", b"abc", upload_defer_length="1", upload_metadata="filename YS50eHQ="
    )
    path = begun.headers["location"]
    assert tus(node, "PATCH", path, upload_offset="3", upload_length="2").status == 400
    assert tus(node, "PATCH", path, b"def", upload_offset="3", upload_length="4").status == 413
    ended = tus(node, "PATCH", path, b"d", upload_offset="3")
    assert node.get(ended.headers["content-location"] + "?spread")["name"] == "a.txt"
    path = tus(node, "POST", "/v1/uploads/", upload_length="5").headers["location"]
    assert tus(node, "DELETE", path, x_forwarded_for="192.0.2.1").status == 204
    assert tus(node, "HEAD", path).status == 404


def test_an_upload_mends_a_copy_that_has_rotted(node: NodeProcess, data_dir: Path) -> None:
    before, data = set(folders(data_dir)), noise(MIB + 2)
    put(node, "rot/a", data)
    shutil.rmtree((set(folders(data_dir)) - before).pop())
    put(node, "rot/b", data)
    assert node.ask("GET", "/v1/files/rot/b").body == node.ask("GET", "/v1/files/rot/a").body == data


def test_a_repeated_upload_cannot_change_the_ttl(node: NodeProcess) -> None:
    assert node.ask("PUT", "/v1/files/ten?ttl=10m", TEN).status == 409


@pytest.mark.heavy
def test_uploads_without_bytes_block_nobody(node: NodeProcess) -> None:
    begun = [tus(node, "POST", "/v1/uploads", upload_length=str(30 * MIB)) for _ in range(257)]
    assert {answer.status for answer in begun} == {201}
    for answer in begun:
        tus(node, "DELETE", answer.headers["location"])
