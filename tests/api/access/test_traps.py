"""The ways around a prefix that files, jobs, WebSockets, ntfy and Redis could offer."""

import json
import re
import ssl
import subprocess
from base64 import b64encode
from functools import partial
from hashlib import sha256

import pytest
import redis
import trio
import trio.testing

from api.apps.redis.resp import array
from eventbus import RecordStored
from tests.api.access.endpoints import (
    ADMIN,
    ALL,
    FORM,
    PATCH,
    TUS,
    bearer,
    command,
    form,
    private_node,
    request,
)
from tests.api.rawhttp import eventually, frame
from tests.certificates import make_certificate
from tests.clips import clip
from tests.cluster.peer import config, running
from tests.foreign import need, python
from validator.manifest import FILE_TYPE

IN, JSON = ("in/",), "Content-Type: application/json"


@pytest.fixture
async def endpoints():
    async with private_node() as started:
        yield started


def ids(endpoints):
    return [record.id for _, record in endpoints.node.arrivals(0, 1000) if record]


async def test_a_copied_manifest_gives_no_bytes(endpoints):
    """A manifest yields any file with its hash, so a limited token cannot post one."""
    await endpoints.json("PUT /v1/files/secret/plan", ADMIN, b"the plan")
    copy = {"id": "in/copy", "raw": endpoints.node.get("secret/plan").raw, "attributes": {"type": FILE_TYPE}}
    token = await endpoints.token(read=IN, post=IN, encode=True)
    socket = await endpoints.websocket("/v1/ws", *bearer(token))
    assert (await socket.ask(op="post", **copy))["status"] == 403
    assert (await endpoints.ask("POST /v1/records", token, json.dumps(copy).encode(), JSON)).status == 403
    as_type = await endpoints.ask(
        "PUT /v1/records/in/copy", token, copy["raw"].encode(), f"Dayfly-Type: {FILE_TYPE}"
    )
    assert as_type.status == 403
    digest = f"Repr-Digest: sha-256=:{b64encode(sha256(b'the plan').digest()).decode()}:"
    assert (await endpoints.ask("PUT /v1/files/in/copy", token, b"8 others", digest)).status == 400
    assert ids(endpoints) == ["secret/plan"]


async def test_a_hash_finds_only_readable_files(endpoints):
    token, blob = await endpoints.token(read=IN), f"GET /v1/blobs/{sha256(b'same').hexdigest()}"
    unknown = await endpoints.ask(blob, token)
    await endpoints.json("PUT /v1/files/secret/name.txt", ADMIN, b"same")
    hidden = await endpoints.ask(blob, token)
    assert (hidden.status, hidden.body) == (404, unknown.body)
    await endpoints.json("PUT /v1/files/in/mine.txt", ADMIN, b"same")
    assert "mine.txt" in (await endpoints.ask(blob, token)).headers["content-disposition"]


async def test_a_job_by_name_takes_the_token_s_own_file_and_shows_it_only_to_readers(endpoints):
    for id in ("in/a.bin", "secret/a.bin", "a.bin"):
        await endpoints.json(f"PUT /v1/files/{id}", ADMIN, id.encode())
    token = await endpoints.token(post=IN, encode=True)
    answer = await endpoints.ask("POST /v1/jobs", token, b'{"file_path": "a.bin"}', JSON)
    assert (json.loads(answer.body)["id"], answer.headers.get("location")) == ("", None)
    assert [job["id"] for job in (await endpoints.json("GET /v1/jobs", ADMIN))["jobs"]] == ["in/a.bin"]


async def test_only_a_token_with_the_extra_right_reaches_ffmpeg(endpoints):
    token = await endpoints.token(read=ALL, post=IN)
    await endpoints.json("PUT /v1/files/in/put.mp4", token, b"1")
    assert (await endpoints.ask("POST /v1/files", token, form("a.mp4", "b.mkv"), FORM)).status == 201
    await endpoints.json("POST /in", token, b"2", "Filename: c.mp4")
    assert (await endpoints.ask("POST /upload/in/old", token, form("d"), FORM)).status == 201
    tus = await endpoints.ask("POST /v1/uploads?name=e.mp4", token, b"3", *PATCH, "Upload-Length: 1")
    assert tus.status == 201
    jobs = (await endpoints.json("GET /v1/jobs", ADMIN))["jobs"]
    assert [job["state"] for job in jobs] == ["cancelled"] * 5
    copy = {"id": "in/copy", "raw": endpoints.node.get("in/put.mp4").raw, "attributes": {"type": FILE_TYPE}}
    for line, body in (
        (f"POST /v1/jobs/{jobs[0]['key']}/retry", b""),
        ("POST /v1/jobs", b'{"file_path": "in/old"}'),
        ("PUT /v1/files/in/asked.mp4?encode=yes", b"4"),
        ("POST /v1/records", json.dumps(copy).encode()),
    ):
        assert (await endpoints.ask(line, token, body, JSON)).status == 403, line
    await endpoints.json("PUT /v1/files/in/allowed.mp4", await endpoints.token(post=IN, encode=True), b"5")
    assert (await endpoints.json("GET /v1/videos/in/allowed.mp4", token))["state"] == "waiting"


@pytest.mark.heavy
async def test_an_upload_says_that_its_video_is_not_encoded(endpoints):
    for name, encode, query, warns in (
        ("a.mp4", False, "", True),
        ("b.mp4", False, "encode=no", False),
        ("c.mp4", True, "", False),
        ("d.txt", False, "", False),
    ):
        token = await endpoints.token(post=IN, encode=encode)
        answers = [
            await endpoints.ask(f"PUT /v1/files/in/{name}?{query}", token, b"1"),
            await endpoints.ask(f"POST /upload/in/old-{name}?{query}", token, form(name), FORM),
            await endpoints.ask(
                f"POST /v1/uploads?name={name}&{query}", token, b"3", *PATCH, "Upload-Length: 1"
            ),
        ]
        said = [(answer.status, "--encode" in answer.headers.get("warning", "")) for answer in answers]
        assert said == [(201, warns)] * 3, name
        assert ("--encode" in json.loads(answers[0].body).get("warning", "")) == warns


async def test_the_order_not_to_encode_precedes_the_video(endpoints):
    """A peer that already has the bytes, under another id, starts ffmpeg as soon as it sees a manifest."""
    stored = []
    endpoints.node.bus.listen(
        lambda events: stored.extend(e.record.id for e in events if type(e) is RecordStored)
    )
    await endpoints.json("PUT /v1/files/in/a.mp4", await endpoints.token(post=IN), b"1")
    key = (await endpoints.json("GET /v1/videos/in/a.mp4", ADMIN))["key"]
    assert stored == [f".media/{key}/stop/0", "in/a.mp4"]


async def test_versions_of_a_video_keep_their_order_without_the_right_to_encode(endpoints):
    token = await endpoints.token(read=IN, post=IN)
    for body, status in ((b"1", 201), (b"2", 201), (b"3", 201), (b"3", 200)):
        assert (await endpoints.ask("PUT /v1/files/in/a.mp4?version=1", token, body)).status == status
        assert (await endpoints.ask("GET /v1/files/in/a.mp4", token)).body == body
    assert [job["state"] for job in (await endpoints.json("GET /v1/jobs", token))["jobs"]] == [
        "cancelled"
    ] * 3


async def test_a_video_is_not_kept_if_its_job_cannot_be_cancelled(endpoints, monkeypatch):
    monkeypatch.setattr(endpoints.node.videos, "forbid", lambda _: False)
    assert (await endpoints.ask("PUT /v1/files/in/a.mp4", await endpoints.token(post=IN), b"1")).status == 507
    assert ids(endpoints) == []


async def test_files_without_an_id_go_under_the_first_prefix(endpoints):
    token = await endpoints.token(post=("in/", "also/"))
    assert (await endpoints.ask("POST /v1/files", token, form("a", "b"), FORM)).status == 201
    await endpoints.json("POST /v1/files?version=1", token, form("c"), FORM)
    assert ([id[:3] for id in ids(endpoints)], ids(endpoints)[2]) == (["in/"] * 3, "in/c")


async def test_a_file_cannot_become_the_value_of_a_foreign_name(endpoints):
    token = await endpoints.token(post=("in/a",))
    assert (await endpoints.ask("PUT /v1/files/in/a1", token, b"x", "Dayfly-Series: b")).status == 403
    assert (await endpoints.ask("PUT /v1/files/in/a1", token, b"x", "Dayfly-Series: a")).status == 201
    # The ids of later versions would be `in/` and random letters.
    assert (await endpoints.ask("PUT /v1/files/in/a2?version=1", token, b"x")).status == 403
    assert (await endpoints.ask("POST /upload/in/a2?version=1", token, form("a"), FORM)).status == 201


async def test_an_upload_belongs_to_its_creator(endpoints):
    own, twin = await endpoints.token(post=IN), await endpoints.token(post=IN)
    path = (await endpoints.ask("POST /v1/uploads", own, b"", *TUS, "Upload-Length: 2")).headers["location"]
    sender = await endpoints.server.client()
    await sender.say(request(f"PATCH {path}", own, b"a", *PATCH, "Upload-Offset: 0", length=2))
    await eventually(lambda: next(iter(endpoints.node.uploads.resumable.values())).is_open)
    for method in ("HEAD", "PATCH", "DELETE"):
        assert (await endpoints.ask(f"{method} {path}", twin, b"", *PATCH, "Upload-Offset: 0")).status == 404
    assert (await sender.ask(b"b")).status == 204  # the other token has not even interrupted it


async def test_a_token_that_only_posts_never_listens(endpoints):
    token = await endpoints.token(post=IN)
    old = await endpoints.websocket("/websocket?since=all", *bearer(token))
    await endpoints.json("PUT /v1/records/in/first", ADMIN, b"x")
    await old.client.say(frame(b"published"))
    await eventually(lambda: len(ids(endpoints)) == 2)
    assert ids(endpoints)[1].startswith("in/")
    await old.client.say(frame((1000).to_bytes(2), 8))
    assert (await old.closed())[0] == 1000  # and no record came before it
    socket = await endpoints.websocket("/v1/ws", *bearer(token))
    assert (await socket.ask(op="subscribe", since="all"))["status"] == 403


async def test_an_anonymous_client_cannot_touch_the_upload_of_a_secret_from_a_flag(endpoints):
    await endpoints.token("everybody", post=IN, anonymous=True)
    begun = await endpoints.ask("POST /v1/uploads?id=in/a", ADMIN, b"", *TUS, "Upload-Length: 2")
    line = f"DELETE {begun.headers['location']}"
    assert [(await endpoints.ask(line, token, b"", *TUS)).status for token in ("", ADMIN)] == [404, 204]


async def test_a_token_that_only_posts_does_not_learn_when_the_files_of_a_folder_end(endpoints):
    await endpoints.json("PUT /v1/files/in/a", ADMIN, b"x")
    tokens = await endpoints.token(post=IN), await endpoints.token(post=IN, read=IN)
    receipts = [await endpoints.json("PUT /v1/folders/in/", token, b'{"origin": "o"}') for token in tokens]
    assert [receipt["expires_at"] > 0 for receipt in receipts] == [False, True]


async def test_an_index_lists_no_file_beyond_a_long_prefix(endpoints):
    """Only the first 200 bytes of an id must match the folder's prefix."""
    own, other = (f"{'a' * 200}/{last}/" for last in ("own", "other"))
    token = await endpoints.token(post=(own,))
    for prefix, status in ((own, 200), (other, 403)):
        file = {"path": "a", "id": f"{prefix}a", "size": 0, "sha256": sha256().hexdigest()}
        index = json.dumps({"origin": "o", "files": [file]}).encode()
        assert (await endpoints.ask(f"PUT /v1/folders/{own}", token, index)).status == status


async def test_the_steps_for_a_phone_name_no_topic_peer_or_path_that_the_client_may_not_know(tmp_path):
    certificate, key = make_certificate(tmp_path)
    der = ssl.PEM_cert_to_DER_cert(certificate.read_text())
    files = {"http_cert": str(certificate.rename(tmp_path / "https.crt")), "http_key": str(key)}
    async with private_node(public_url="https://node.test:8080", cluster="peer-test", **files) as endpoints:
        node, limited = endpoints.node, await endpoints.token(read=IN)
        node.certificate = der
        await endpoints.token("phone", read=("secret/",))
        peer = ("key", node.cluster.security.keys[0].line), ("name", "cellar"), ("join", node.peer_address)
        async with running(config(*peer)):
            await eventually(lambda: any(each.name for each in node.cluster.status().peers), 60)
            for token, is_told in ((ADMIN, True), (limited, False)):
                steps = (await endpoints.ask("GET /v1/phone", token)).body
                assert [word in steps for word in (b"secret/", b"cellar", b"https.crt")] == [is_told] * 3


async def test_a_retraction_does_not_show_a_value_whose_id_alone_matches_a_prefix(endpoints):
    id = (await endpoints.json("PUT /v1/series/hosts/zeta", ADMIN, b"1"))["id"]
    token = await endpoints.token(read=(id[:-1],))
    feeds = [await endpoints.stream("", *bearer(each)) for each in (ADMIN, token)]
    await endpoints.json("DELETE /v1/series/hosts/zeta", ADMIN)
    await endpoints.json(f"PUT /v1/records/{id}-plain", ADMIN, b"x")
    assert [(await feed.event())["id"] == f"{id}-plain" for feed in feeds] == [False, True]


async def test_wide_subscriptions_get_only_what_is_readable(endpoints):
    token = await endpoints.token(read=IN)
    await endpoints.token("everybody", post=("up",), anonymous=True)  # must not make the reader a publisher
    old = await endpoints.websocket("/websocket", *bearer(token))
    socket = await endpoints.websocket("/v1/ws", *bearer(token))
    await socket.ask(op="subscribe")
    async with (
        endpoints.redis(token) as listener,
        endpoints.redis(ADMIN) as other,
        endpoints.redis(token) as curious,
    ):
        await listener.say(array(("PSUBSCRIBE", "*")))
        await listener.until(b":1\r\n")
        await command(other, "SUBSCRIBE", "secret")
        assert await command(curious, "PUBSUB", "CHANNELS") == "*0"
        for id in ("secret/a", "inside/a", "in/a"):
            await endpoints.json(f"PUT /v1/records/{id}", ADMIN, id.encode())
        assert await listener.until(b"/a\r\n") == array(("pmessage", "*", "in", "in/a"))
    assert await old.text() == "in/a"
    assert (await socket.json())["id"] == "in/a"


async def test_a_redis_client_that_does_not_log_in_is_cut(endpoints, monkeypatch):
    monkeypatch.setattr("api.apps.redis.server.LOGIN_S", 0)
    async with endpoints.redis() as stranger:
        assert await stranger.rest() == b""


async def test_one_refused_channel_discards_a_transaction(endpoints):
    async with endpoints.redis(await endpoints.token(post=IN)) as client:
        script = ("MULTI",), ("PUBLISH", "in", "x"), ("PUBLISH", "out", "x"), ("EXEC",)
        replies = [(await command(client, *words)).split()[0] for words in script]
    assert (replies, ids(endpoints)) == (["+OK", "+QUEUED", "-NOPERM", "-EXECABORT"], [])


async def test_unifiedpush_posts_without_a_token_and_reads_with_one(endpoints):
    await endpoints.token("everybody", post=("up",), anonymous=True)
    for headers in ((), ("Authorization: vapid t=a,k=b", "Content-Encoding: aes128gcm")):
        await endpoints.json("POST /upAbc?up=1", "", b"\xff", *headers)
    assert await endpoints.json("GET /upAbc?up=1", "") == {"unifiedpush": {"version": 1}}
    for line in ("POST /alerts", "GET /upAbc/json?poll=1", "GET /upAbc/auth"):
        assert (await endpoints.ask(line, "")).status == 401, line
    polled = await endpoints.ask("GET /upAbc/json?poll=1", await endpoints.token(read=("up",)))
    assert len(polled.body.splitlines()) == 2


async def test_the_token_of_an_account_works(endpoints):
    """Home Assistant logs in with a password, asks for a token, and then sends that."""
    basic = b64encode(f"me:{await endpoints.token('home', read=IN)}".encode()).decode()
    given = await endpoints.json("POST /v1/account/token", "", b"", f"Authorization: Basic {basic}")
    assert (await endpoints.json("GET /v1/account", given["token"]))["username"] == "home"


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("end", ["revocation", "expiry"])
async def test_the_end_of_a_token_cuts_what_is_running(endpoints, end, monkeypatch):
    """Nobody stays connected after a revocation or an expiry."""
    size, hour_ms, wall_ms = 8 * 2**20, 3_600_000, endpoints.node.wall_ms
    await endpoints.json("PUT /v1/files/in/large", ADMIN, bytes(size))
    reader, poster = [
        await endpoints.token(expires_ms=wall_ms() + hour_ms, **{r: IN}) for r in ("read", "post")
    ]
    opened = ("/v1/ws", reader), ("/websocket", reader), ("/websocket", poster), ("/in/ws", reader)
    sockets = [await endpoints.websocket(path, *bearer(token)) for path, token in opened]
    await sockets[-1].json()
    feed = await endpoints.get("/in/json", *bearer(reader))
    download = await endpoints.get("/v1/files/in/large", *bearer(reader), receive_buffer=4096)
    for client in (feed, download):
        assert (await client.answer(head_only=True)).status == 200
    uploads = [await endpoints.server.client() for _ in range(2)]
    await uploads[0].say(request("PUT /v1/files/in/half", poster, b"a", length=2))
    await uploads[1].say(request("POST /v1/uploads", poster, b"a", *PATCH, "Upload-Length: 2", length=2))
    async with (
        endpoints.redis(reader) as listener,
        endpoints.redis(poster) as idle,
        endpoints.redis(ADMIN) as spared,
    ):
        await command(listener, "SUBSCRIBE", "in")
        await trio.testing.wait_all_tasks_blocked(0.01)
        if end == "revocation":
            await endpoints.node.tokens.revoke("limited")
        else:
            monkeypatch.setattr(endpoints.access.named, "_wall_ms", lambda: wall_ms() + hour_ms)
        with trio.fail_after(20):
            assert [(await socket.closed())[0] for socket in sockets] == [1008] * 4
            assert [(await upload.answer()).status for upload in uploads] == [401] * 2
            for client in (listener, idle, feed):
                await client.rest()
            assert len(await download.rest()) < size
        assert await command(spared, "PING") == "+PONG"
    assert (ids(endpoints), endpoints.node.uploads.resumable) == (["in/large"], {})


async def test_the_parts_of_an_encoded_video_follow_its_id():
    need("ffmpeg")
    async with private_node(encoders="1") as endpoints:
        # At the lowest priority, ffmpeg gets no CPU time while other tests run.
        endpoints.node.videos.worker.priority = "normal"
        token, other = (
            await endpoints.token(read=IN, post=IN, encode=True),
            await endpoints.token(read=("other/",)),
        )
        await endpoints.json("PUT /v1/files/in/not.mp4", await endpoints.token(post=IN), clip("plain.mp4"))
        await endpoints.json("PUT /v1/files/in/a.mp4", token, clip("plain.mp4"))
        with trio.fail_after(120):
            while (await endpoints.json("GET /v1/videos/in/a.mp4?wait=5s", token))["state"] != "ready":
                pass
        manifest = (await endpoints.ask("GET /v1/videos/in/a.mp4/manifest.mpd", token)).body.decode()
        tagged = re.search(r"v0\.mp4\?result=\w+", manifest)[0]
        for part in ("manifest.mpd", "master.m3u8", "v0.m3u8", "v0.mp4", "poster.jpg", tagged):
            line = f"GET /v1/videos/in/a.mp4/{part}"
            assert [(await endpoints.ask(line, each)).status for each in (token, other)] == [200, 403], part
        assert (await endpoints.json("GET /v1/videos/in/not.mp4", token))["tries"] == []

        # Why a file is no video can tell something about its content.
        await endpoints.json("PUT /v1/files/in/text.mp4", token, b"no video")
        with trio.fail_after(120):
            while (await endpoints.json("GET /v1/videos/in/text.mp4?wait=5s", token))["state"] != "dead":
                pass
        for asker, is_told in ((token, True), (await endpoints.token(post=IN, encode=True), False)):
            refused = await endpoints.ask("POST /v1/jobs", asker, b'{"file_path": "in/text.mp4"}', JSON)
            assert (refused.status, b"learns why" not in refused.body) == (415, is_told)


APPRISE = """
import json, sys, apprise
port, token, picture = sys.argv[1:]
def notify(topic, **what):
    client = apprise.Apprise()
    assert client.add(f"ntfy://{token}@127.0.0.1:{port}/{topic}")
    return bool(client.notify(body="x", **what))
print(json.dumps([notify("in"), notify("in", attach=picture), notify("out")]))
"""


@pytest.mark.heavy
async def test_apprise_with_a_limited_token(endpoints, tmp_path):
    (picture := tmp_path / "a.png").write_bytes(b"\x89PNG\r\n\x1a\n\xff")
    arguments = APPRISE, endpoints.server.port, await endpoints.token(post=IN), picture
    assert await trio.to_thread.run_sync(python, *arguments) == [True, True, False]
    assert [id[:3] for id in ids(endpoints)] == ["in/"] * 2


@pytest.mark.heavy
async def test_the_command_of_ntfy_with_a_limited_token(endpoints, tmp_path):
    need("ntfy")
    (tmp_path / "client.yml").touch()
    poster, reader, url = (
        await endpoints.token(post=IN),
        await endpoints.token(read=IN),
        f"http://127.0.0.1:{endpoints.server.port}",
    )

    async def ntfy(verb, *arguments):
        words = ["ntfy", verb, "--config=client.yml", *arguments]
        run = partial(subprocess.run, words, cwd=tmp_path, capture_output=True, text=True, timeout=60)
        return await trio.to_thread.run_sync(run)

    for login in (f"--token={poster}", f"--user=me:{poster}"):
        assert (await ntfy("publish", login, f"{url}/in", "hello")).returncode == 0
    refused = await ntfy("publish", f"--token={poster}", f"{url}/out", "hello")
    assert refused.returncode == 1
    assert "only under in/" in refused.stderr
    polled = await ntfy("subscribe", "--poll", f"--token={reader}", f"{url}/in")
    assert [json.loads(line)["message"] for line in polled.stdout.splitlines()] == ["hello"] * 2
    assert "hello" not in (await ntfy("subscribe", "--poll", f"--token={poster}", f"{url}/in")).stdout


@pytest.mark.heavy
@pytest.mark.parametrize("protocol", [2, 3])
async def test_redis_py_with_a_limited_token(endpoints, protocol):
    connect = partial(redis.Redis, "127.0.0.1", endpoints.redis_port, socket_timeout=60, protocol=protocol)
    poster, reader = await endpoints.token(post=IN), await endpoints.token(read=IN)

    def talk():
        with (
            connect(password=poster) as posting,
            connect(password=reader) as reading,
            reading.pubsub() as feed,
        ):
            feed.subscribe("in")
            assert feed.get_message(timeout=60)["type"] == "subscribe"
            assert posting.pipeline().publish("in", "hello").execute() == [1]
            assert feed.get_message(timeout=60)["data"] == b"hello"
            for client, channel in ((posting, "out"), (reading, "in")):
                with pytest.raises(redis.exceptions.NoPermissionError):
                    client.publish(channel, "x")

    await trio.to_thread.run_sync(talk)
