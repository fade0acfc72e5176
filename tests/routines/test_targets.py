"""A target gets every uploaded file, once and in order, and the status tells when it does not."""

import errno
import re
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from unittest.mock import Mock

import pytest
import trio

from node.apps.files.targets import notes, queues
from node.delivery.failure import Failure
from tests.routines.site import routine

FAILS = "pi has a failing target"
CANNOT, ENDS = "pi cannot send files to the target 127.0.0.1", "pi no longer reports a failing target"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        form = self.rfile.read(int(self.headers["content-length"]))
        text = re.search(rb"\r\n\r\n(.*)\r\n--", form)[1].decode()
        status = self.server.refusals.get(text, self.server.status)
        self.server.attempts += 1
        if status == self.server.storing_status:
            self.server.got.setdefault(self.path, []).append(text)
        time.sleep(self.server.delay_s)
        with suppress(ConnectionError):
            self.send_response(status)
            self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def target(monkeypatch):
    """A server that answers with `status`, or for some texts with `refusals`. `got` has the texts by path."""
    monkeypatch.setattr("node.apps.files.targets.web._PAUSES_S", ())
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.url = f"http://127.0.0.1:{server.server_port}"
        server.status, server.refusals, server.got, server.attempts = 200, {}, {}, 0
        server.storing_status, server.delay_s = 200, 0.0
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


async def upload(machine, name, text, query=""):
    return (await machine.ask("PUT", f"/v1/files/{name}?version=1{query}", text)).status


@pytest.mark.alarm(rings="target", silent="target", ends="target")
@pytest.mark.parametrize("status", [403, 503])
@routine
async def test_a_target_gets_each_file_once_after_refusals_and_restarts(site, target, status):
    pi = await site.start("pi", target=f"{target.url}/a")
    assert await upload(pi, "sent", "sent") == 201
    await site.until(lambda: target.got, "the target has the first file")
    target.status = status
    for text in ("1", "2", "3"):
        assert await upload(pi, "report", text) == 201
        await site.wait(5)
    await pi.shows()
    await site.wait(60)  # The first attempt after a minute comes at 63 s.
    await pi.shows(CANNOT, fails=FAILS)
    await site.hears(f"the target answered {status}")
    assert target.attempts < 10
    await pi.restart()
    await site.hears()

    await pi.stop()
    target.status = 200
    await pi.start()
    await site.hears(ENDS)
    await pi.restart()
    assert await upload(pi, "sent", "sent") == 200
    await site.wait(10)
    assert target.got == {"/a": ["sent", "1", "2", "3"]}
    await pi.restart(target=f"{target.url.replace('127.0.0.1', 'localhost')}/new")
    await site.wait(10)
    assert "/new" not in target.got


@pytest.mark.alarm(ends="target")
@routine
async def test_a_refused_version_holds_back_only_its_name_until_it_is_retracted(site, target):
    pi = await site.start("pi", target=f"{target.url}/a")
    target.refusals["bad"] = 413
    for name, text in (("report", "bad"), ("report", "good"), ("other", "other")):
        assert await upload(pi, name, text) == 201
        await site.wait(1)
    await site.skip(minutes=2)
    await site.hears(CANNOT)
    assert target.got == {"/a": ["other"]}
    assert (await pi.ask("DELETE", "/v1/files/report?exact=1")).status == 200
    await site.hears(ENDS)
    await pi.shows()
    assert target.got == {"/a": ["other", "good"]}


@routine
async def test_a_corrected_url_gets_what_was_owed_despite_a_start_without_it(site, target):
    pi = await site.start("pi", target=f"{target.url}/typo")
    target.status = 404
    assert await upload(pi, "report", "owed") == 201
    await pi.restart(target=None)
    target.status = 200
    await pi.restart(target=f"{target.url}/right")
    await site.wait(10)
    await pi.restart()
    await site.wait(10)
    assert target.got == {"/right": ["owed"]}


@pytest.mark.alarm(rings="target")
@pytest.mark.parametrize("node", ["runs", "is stopped"])
@routine
async def test_a_file_that_expires_unsent_rings_until_the_target_takes_another(site, target, node):
    pi = await site.start("pi", target=f"{target.url}/a")
    target.status = 500
    assert await upload(pi, "brief", "brief", "&ttl=10s") == 201
    if node == "is stopped":
        await pi.stop()
        await site.wait(15)
        await pi.start()
    await site.hears(CANNOT)
    target.status = 200
    assert await upload(pi, "next", "next") == 201
    await site.hears(ENDS)


@pytest.mark.alarm(silent="target")
@routine
async def test_a_broadcast_is_answered_beside_owed_files_and_is_not_retried(site, target):
    pi = await site.start("pi", target=f"{target.url}/a")
    target.status = 500
    assert await upload(pi, "report", "owed") == 201
    form = b'--b\r\ncontent-disposition: form-data; name="file"; filename="a"\r\n\r\nonce\r\n--b--\r\n'
    answer = await pi.ask("POST", "/broadcast", form, content_type="multipart/form-data; boundary=b")
    assert answer.status == 502
    target.status = 200
    await site.skip(minutes=11)
    await pi.restart()
    await site.wait(10)
    assert target.got == {"/a": ["owed"]}


@routine
async def test_an_upload_fails_while_the_disk_cannot_note_it_for_the_target(site, target, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    pi = await site.start("pi", target=f"{target.url}/a")
    target.status = 500
    with monkeypatch.context() as patched:
        patched.setattr(notes, "write_notes", fail)
        assert b"not-durable" in (await pi.ask("PUT", "/v1/files/a", "text")).body
    assert (await pi.ask("PUT", "/v1/files/a", "text")).status == 200
    assert [note.id for note in notes.read_notes(pi.data_dir / "targets.jsonl")[1]] == ["a"]


@pytest.mark.parametrize("conflict", ["with the target", "without it"])
@routine
async def test_an_owed_file_that_loses_its_id_is_sent_once(site, target, conflict):
    nas = await site.start("nas", down_after="off")
    pi = await site.start("pi", target=f"{target.url}/a", down_after="off")
    await pi.stop()
    assert (await nas.ask("PUT", "/v1/files/report", "earlier")).status == 201
    await nas.stop()
    await pi.start()
    target.status = 500
    assert (await pi.ask("PUT", "/v1/files/report", "owed")).status == 201
    if conflict == "without it":  # This is like a conflict in the moments around a restart.
        await pi.restart(target=None)
    await nas.start()
    await site.until(lambda: len(pi.node.files.living()) == 2, "the owed file is a version")
    await site.wait(10)
    await pi.stop()
    target.status = 200
    for _ in range(2):
        await pi.restart(target=f"{target.url}/a")
        await site.wait(10)
    assert target.got == {"/a": ["owed"]}


@pytest.mark.alarm(silent="target")
@routine
async def test_one_refusal_is_no_trouble_while_a_slow_target_works_off_its_queue(site, target, monkeypatch):
    deliver = queues._Queue._deliver

    async def slowly(queue, *more):
        await trio.sleep(20)
        await deliver(queue, *more)

    monkeypatch.setattr(queues._Queue, "_deliver", slowly)
    pi = await site.start("pi", target=f"{target.url}/a")
    target.refusals["a"] = 500
    for name in "abcdef":
        assert await upload(pi, name, name) == 201
    await site.until(lambda: target.attempts, "the target refuses a file")
    target.refusals.clear()
    await site.wait(80)
    await pi.shows()
    await site.until(lambda: target.got == {"/a": list("bcdefa")}, "the target has all files")


@pytest.mark.parametrize("status", [302, 303, 307, 504, 524])
@routine
async def test_a_target_that_stores_without_confirming_gets_the_newest_version_at_once(site, target, status):
    """It redirects, or a proxy in front of it does not wait for its answer."""
    pi = await site.start("pi", target=f"{target.url}/a")
    target.status = target.storing_status = status
    assert await upload(pi, "report", "1") == 201
    await site.wait(35)  # The next attempt would come at 63 s.
    assert await upload(pi, "report", "2") == 201
    await site.wait(5)
    assert target.got["/a"][-1] == "2"

    await pi.stop()
    target.status = target.storing_status = 200
    target.got.clear()
    await pi.start()
    await site.wait(10)
    assert target.got == {"/a": ["2"]}
    first = await pi.ask("GET", "/v1/files/report?spread&exact=1")
    assert first.status == 200
    assert b"with success" not in first.body


@pytest.mark.alarm(rings="target", ends="target")
@routine
async def test_a_login_page_rings_although_new_versions_keep_coming(site, target):
    pi = await site.start("pi", target=f"{target.url}/a")
    target.status = 302
    for version in range(4):
        assert await upload(pi, "report", str(version)) == 201
        await site.wait(25)
    await site.hears("the target answered 302")
    target.status = 200
    await site.hears(ENDS)
    assert target.got == {"/a": ["3"]}


@pytest.mark.alarm(rings="target", ends="target")
@routine
async def test_a_target_that_hangs_rings_while_the_node_waits_for_its_answer(site, target, monkeypatch):
    answers = trio.Event()

    async def hanging(queue, file, *more):
        if not target.attempts:
            target.attempts = 1
            raise Failure("the target did not answer", final=True, status=504)
        await answers.wait()

    monkeypatch.setattr(queues._Queue, "_deliver", hanging)
    pi = await site.start("pi", target=f"{target.url}/a")
    assert await upload(pi, "report", "1") == 201
    await site.wait(70)
    await site.hears(CANNOT)
    answers.set()
    await site.hears(ENDS)


@pytest.mark.alarm(silent="target")
@routine
async def test_a_long_upload_after_one_timeout_is_no_trouble(site, target, monkeypatch):
    deliver = queues._Queue._deliver

    async def over_a_thin_link(queue, file, *more):
        if not target.attempts:
            target.attempts = 1
            raise Failure("the target took nothing", final=True, status=504, timed_out=True)
        for _ in range(10):
            await trio.sleep(10)
            queue._note_block(file)
        await deliver(queue, file, *more)

    monkeypatch.setattr(queues._Queue, "_deliver", over_a_thin_link)
    pi = await site.start("pi", target=f"{target.url}/a")
    assert await upload(pi, "report", "1") == 201
    await site.wait(90)
    await pi.shows()
    await site.wait(15)
    await site.until(lambda: target.got == {"/a": ["1"]}, "the target has the file")


@routine
async def test_a_target_that_is_silent_for_a_while_gets_each_version(site, target, monkeypatch):
    pi = await site.start("pi", target=f"{target.url}/a")
    with monkeypatch.context() as patch:
        patch.setattr("node.delivery.proxy.Route.connection", Mock(side_effect=TimeoutError))
        for text in ("1", "2", "3"):
            assert await upload(pi, "report", text) == 201
            await site.wait(5)
    await site.wait(40)
    await site.until(lambda: target.got == {"/a": ["1", "2", "3"]}, "the target has all versions")


@routine
async def test_a_target_that_answers_late_gets_each_version(site, target, monkeypatch):
    deliver = queues._Queue._deliver

    async def slowly(*arguments):
        await trio.sleep(1)  # The node's clock stands still while the target takes its real time.
        await deliver(*arguments)

    monkeypatch.setattr(queues._Queue, "_deliver", slowly)
    monkeypatch.setattr(queues, "TARGET_SILENCE_S", 0.1)
    target.delay_s = 1.0
    pi = await site.start("pi", target=f"{target.url}/a")
    for text in ("1", "2", "3"):
        assert await upload(pi, "report", text) == 201
    await site.until(lambda: len(target.got.get("/a", ())) >= 4, "the target has four forms")
    assert target.got == {"/a": ["1", "1", "2", "3"]}
