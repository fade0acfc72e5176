"""`/broadcast` sends a file to its targets while it arrives, whether or not the node has room for it."""

import http.client
import json
import re
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import pytest

from tests.api.nodes import forget_peak, lone_node, peak_mb, rss_mb
from tests.files import MIB, noise
from tests.processes import wait_until
from tests.relay import relay_to
from tests.system.targets import broadcast, contents, moto, statuses  # noqa: F401

HEAD = b'--cut\r\nContent-Disposition: form-data; name="file"; filename="a.bin"\r\n\r\n'
TAIL = b"\r\n--cut--\r\n"
FIELD = b'\r\n--cut\r\nContent-Disposition: form-data; name="title"\r\n\r\nlate'
SMALL, LARGE = noise(2 * MIB), noise(9 * MIB + 1)
ROOM = "--files-max=5MiB"


@contextmanager
def uploading(node, data, chunked=False, tail=TAIL):
    """Send the first MiB of a form. Yield a function that sends the rest and returns the answer."""
    with closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=120)) as connection:

        def send(piece):
            connection.send(b"%x\r\n%b\r\n" % (len(piece), piece) if chunked else piece)

        def finish():
            send(data[MIB:] + tail)
            send(b"")
            answer = json.load(response := connection.getresponse())
            assert ("location" in response.headers, response.status) == (answer["kept"], answer["status"])
            results = [result["status"] for name, result in answer["data"].items() if name != "duration"]
            return answer["kept"], answer["status"], *results

        connection.putrequest("POST", "/broadcast")
        size = len(HEAD + tail) + len(data)
        length = ("transfer-encoding", "chunked") if chunked else ("content-length", size)
        for header in (("content-type", "multipart/form-data; boundary=cut"), length):
            connection.putheader(*header)
        connection.endheaders()
        send(HEAD + data[:MIB])
        yield finish


@contextmanager
def plain_server(may_read):
    """A server that needs a Content-Length. Yield its URL and the whole bodies."""
    bodies = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            may_read.wait(60)
            length = int(self.headers.get("content-length", 0))
            if length and len(body := self.rfile.read(length)) == length:
                bodies.append(body)
            self.send_response(200 if length else 411)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", bodies
        finally:
            may_read.set()
            server.shutdown()


@pytest.mark.heavy
def test_targets_receive_during_the_upload_and_never_a_broken_one():
    with lone_node() as reader, relay_to(reader.port) as form, relay_to(reader.port) as tus:

        @contextmanager
        def begun(*arguments):
            before = form.passed, tus.passed
            with uploading(node, *arguments) as finish:
                wait_until(lambda: min(form.passed - before[0], tus.passed - before[1]) > MIB / 2, "it flows")
                yield finish

        with lone_node(ROOM, f"--target={form.url}/upload", f"--target=tus+{tus.url}/v1/uploads") as node:
            with begun(LARGE):
                pass
            for data, chunked, tail in (
                (LARGE, False, TAIL),
                (LARGE, True, TAIL),
                (SMALL, False, FIELD + TAIL),
            ):
                with begun(data, chunked, tail) as finish:
                    assert finish() == (data is SMALL, 200, 200, 200)
            assert contents(node) == [SMALL]
            with begun(LARGE, True):
                node.kill()
        assert contents(reader) == [LARGE] * 4 + [SMALL] * 2


@pytest.mark.heavy
def test_a_file_that_is_nowhere_is_no_success():
    with lone_node("--files-max=1MiB") as full, lone_node(ROOM, f"--target={full.url}/upload") as node:
        answer = broadcast(node, LARGE)
        assert (statuses(answer), answer.json()["kept"]) == ([507, 507], False)
        assert "has not kept é 1.png" in answer.json()["message"]
        assert contents(node) == contents(full) == []


@pytest.mark.heavy
def test_a_kept_file_waits_for_no_target_and_reaches_one_that_needs_a_length():
    may_read, big = threading.Event(), noise(24 * MIB)
    with plain_server(may_read) as (url, bodies), lone_node(f"--target={url}") as node:
        with uploading(node, big) as finish:
            (thread := threading.Thread(target=finish)).start()
            wait_until(lambda: node.records == 1, "the node has the file", 15)
            may_read.set()
            thread.join()
        with uploading(node, SMALL, chunked=True) as finish:
            assert finish() == (True, 200, 200)
        assert statuses(broadcast(node, LARGE, SMALL)) == [200, 200]
    files = [body.partition(b"\r\n\r\n")[2].rpartition(b"\r\n--")[0] for body in bodies]
    assert sorted(files, key=len) == [SMALL, SMALL, LARGE, big]


@pytest.mark.heavy
def test_a_target_that_hangs_is_dropped_before_the_other_gives_up():
    data = LARGE * 12
    with socket.create_server(("127.0.0.1", 0)) as deaf, lone_node() as reader:
        urls = f"http://127.0.0.1:{deaf.getsockname()[1]}", f"{reader.url}/upload"
        with lone_node(ROOM, *(f"--target={url}" for url in urls)) as node:
            forget_peak(node)
            idle_mb = rss_mb(node)
            with uploading(node, data, chunked=True) as finish:
                assert finish() == (False, 207, 504, 200)
            assert peak_mb(node) - idle_mb < 80
            node.wait_logged("was dropped")
        assert contents(reader) == [data]


@pytest.mark.heavy
def test_a_slow_target_holds_back_the_other_and_both_get_the_file():
    data, leads = LARGE * 5, []
    with lone_node() as reader, relay_to(reader.port) as fast, relay_to(reader.port) as slow:
        slow.bytes_per_s = 10 * MIB
        with (
            lone_node(ROOM, f"--target={fast.url}/upload", f"--target={slow.url}/upload") as node,
            uploading(node, data) as finish,
            ThreadPoolExecutor() as pool,
        ):
            answer = pool.submit(finish)
            while not wait([answer], 0.05).done:
                leads.append(fast.passed - slow.passed)
            assert answer.result() == (False, 200, 200, 200)
        assert contents(reader) == [data, data]
    assert max(leads) < len(data) / 2  # the window, and what sockets buffer


@pytest.mark.heavy
def test_a_bucket_gets_a_file_that_passes_through_whole_or_not_at_all(moto):  # noqa: F811
    def listed(query):
        return moto.ask("GET", f"/bucket{query}", authorization="Bearer any").body.decode()

    with lone_node(ROOM, f"--target=s3://bucket?endpoint={moto.url}") as node:
        with uploading(node, LARGE):
            time.sleep(0.5)
        with uploading(node, LARGE) as finish:
            assert finish() == (False, 200, 200)
        wait_until(lambda: "<Upload>" not in listed("?uploads"), "the broken upload is aborted")
        assert listed("").count("<Key>") == 1
        assert f"<Size>{len(LARGE)}<" in listed("")


@pytest.mark.heavy
def test_the_ids_of_the_answer_lead_to_the_objects(moto):  # noqa: F811
    files = [LARGE, SMALL, b"last"]
    with lone_node(ROOM, f"--target=s3://bucket?endpoint={moto.url}") as node:
        ids = broadcast(node, *files).json()["ids"]
        assert [node.ask("GET", f"/v1/files/{id}").status for id in ids] == [404, 200, 200]
    paths = [quote(f"/bucket/{id}/é 1.png") for id in ids]
    assert [moto.ask("GET", path, authorization="Bearer any").body for path in paths] == files


@pytest.mark.heavy
@pytest.mark.parametrize(("refusal", "expected"), [(503, [200, 200]), (403, [502, 403])])
def test_an_upload_outlasts_a_short_outage_of_a_bucket_but_no_refusal(monkeypatch, refusal, expected):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "SECRET")
    times_s = []

    class Handler(BaseHTTPRequestHandler):
        def do_PUT(self):
            self.rfile.read(int(self.headers["content-length"]))
            times_s.append(time.monotonic())
            self.send_response(refusal if times_s[-1] < times_s[0] + 5 else 200)
            self.send_header("etag", '"1"')
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as bucket:
        threading.Thread(target=bucket.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with lone_node(f"--target=s3://bucket?endpoint=http://127.0.0.1:{bucket.server_port}") as node:
                assert statuses(broadcast(node, b"small")) == expected
        finally:
            bucket.shutdown()


@pytest.mark.heavy
def test_a_file_of_100_gib_that_passes_through_fits_into_the_parts_that_s3_allows(moto):  # noqa: F811
    size = 100 * 1024 * MIB

    def part_sizes():
        uploads = moto.ask("GET", "/bucket?uploads", authorization="Bearer any").body.decode()
        key, upload = (re.search(f"<{tag}>(.*?)<", uploads) for tag in ("Key", "UploadId"))
        if key is None:
            return []
        parts = moto.ask("GET", f"/bucket/{key[1]}?uploadId={upload[1]}", authorization="Bearer any")
        return [int(text) for text in re.findall(r"<Size>(\d+)<", parts.body.decode())]

    with (
        lone_node(ROOM, f"--target=s3://bucket?endpoint={moto.url}") as node,
        closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=120)) as connection,
    ):
        headers = {"content-type": "multipart/form-data; boundary=cut", "content-length": str(size)}
        connection.request("POST", "/broadcast", HEAD + LARGE * 5, headers)
        wait_until(part_sizes, "the bucket has a part")
        assert part_sizes()[0] * 10_000 >= size


@pytest.mark.heavy
def test_only_a_token_for_posting_passes_a_file_through_a_closed_node(tmp_path):
    tokens = {right: f"dayfly_{right}_{'x' * 32}" for right in ("read", "post")}
    lines = [f"v1 {r} sha256:{sha256(token.encode()).hexdigest()} {r}=in/\n" for r, token in tokens.items()]
    (file := tmp_path / "tokens").write_text("".join(lines))
    file.chmod(0o600)
    with (
        lone_node() as reader,
        lone_node(ROOM, "--private", f"--tokens-file={file}", f"--target={reader.url}/upload") as node,
    ):

        def ask(right, data):
            form = {"content_type": "multipart/form-data; boundary=cut"}
            return node.ask(
                "POST", "/broadcast", HEAD + data + TAIL, authorization=f"Bearer {tokens[right]}", **form
            )

        assert ask("read", LARGE).status == 403
        assert statuses(ask("post", LARGE)) == [200, 200]
        assert ask("post", SMALL).headers["location"].startswith("/v1/files/in%2F")
        assert contents(reader) == [LARGE, SMALL]
