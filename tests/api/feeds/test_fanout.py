"""One task writes to all waiting readers, whatever their protocol."""

import json
from base64 import urlsafe_b64encode
from hashlib import md5, sha256

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from api.access.rules import Access, Credentials
from api.feeds import fanout
from api.feeds.encodings import NdjsonEncoding, SseEncoding
from api.http import connection
from cluster.protocol.messages import WireRecord
from cluster.service import ClusterService
from cluster.tokens.entry import Entry, key_of
from tests.api.live import live, post

EVENT_SOURCE = ("Accept: text/event-stream", "Cache-Control: no-cache", "User-Agent: Mozilla/5.0 (X11)")


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    monkeypatch.setattr(ClusterService, "ready", True)


async def each_kind(it, query=""):
    """Return waiting clients of the topic `a`: two HTTP streams and two WebSockets."""
    streams = [await it.get(f"{path}{query}") for path in ("/v1/stream", "/a/json")]
    for stream in streams:
        await stream.until(b"HTTP/1.1 200")
    sockets = [await it.websocket(f"{path}{query}") for path in ("/v1/ws", "/a/ws")]
    await sockets[0].ask(op="subscribe")
    await wait_all_tasks_blocked()
    return [*streams, *(socket.client for socket in sockets)]


async def test_other_tasks_run_between_slices(monkeypatch):
    monkeypatch.setattr(fanout, "SLICE_S", 0)
    async with live() as it:
        clients = [client for _ in range(5) for client in await each_kind(it)]
        post(it.node, "hello", "a/1")
        counts = set()
        while 20 not in counts:
            counts.add(it.feeds.statistics.records.total())
            await trio.lowlevel.checkpoint()
        assert len(counts) >= 10
        for client in clients:
            await client.until(b"hello")


async def test_readers_with_different_floors_share_one_encoding(monkeypatch):
    encoded, encode = [], NdjsonEncoding.encode
    monkeypatch.setattr(NdjsonEncoding, "encode", lambda *given: encoded.append(1) or encode(*given))
    async with live() as it:
        floors = [it.node.wall_ms() - back_ms for back_ms in (9000, 8000, 1000)]
        streams = [await it.stream(f"?since={floor}") for floor in floors]
        await wait_all_tasks_blocked()
        post(it.node, "new")
        assert [(await s.event())["cursor"] for s in streams] == [f"{it.node.boot}.1.{f}" for f in floors]
        assert len(encoded) == 1
        it.node.admit([WireRecord("late", "late", md5(b"late").hexdigest(), floors[1])], "peer")
        post(it.node, "last")
        assert [(await stream.event())["raw"] for stream in streams] == ["late", "late", "last"]


@pytest.mark.heavy_after_first
@pytest.mark.also_https(quick=True)
@pytest.mark.parametrize("taken", [0, 7])
async def test_the_readers_task_sends_what_the_socket_did_not_take(monkeypatch, taken):
    send_now = connection.send_now
    monkeypatch.setattr(connection, "send_now", lambda stream, data: send_now(stream, data[:taken]))
    async with live() as it:
        stream, clients = await it.stream(), await each_kind(it)
        for raw in ("first", "second"):
            post(it.node, raw, f"a/{raw[::-1]}")
            assert (await stream.event())["raw"] == raw
            for client in clients:
                await client.until(raw.encode())


async def test_a_stream_over_http_1_0_has_no_chunks():
    """nginx speaks this version to a node by default."""
    async with live() as it:
        client = await it.server.client()
        await client.say(b"GET /v1/stream HTTP/1.0\r\nAccept: application/x-ndjson\r\n\r\n")
        await client.until(b"}\n")
        await wait_all_tasks_blocked()
        post(it.node, "hello")
        assert json.loads(await client.until(b"\n"))["raw"] == "hello"


async def test_a_revoked_token_does_not_get_a_record_of_the_same_instant():
    token = "tk_" + "0" * 29
    async with live(access=Access(credentials=Credentials(private=True))) as it:
        it.node.tokens.set_local([Entry(key_of(token), "page", read=("a/",))])
        clients = await each_kind(it, "?auth=" + urlsafe_b64encode(f"Bearer {token}".encode()).decode())
        it.node.tokens.set_local([Entry(key_of(token), "page", read=("a/",), revoked=True)])
        post(it.node, "secret", "a/1")
        for client in clients:
            assert b"secret" not in await client.rest()


async def test_a_bug_in_one_feed_ends_only_that_feed(monkeypatch):
    monkeypatch.setattr(SseEncoding, "encode", lambda *_: 1 / 0)
    async with live() as it:
        broken, *others = await each_kind(it)
        post(it.node, "hello", "a/1")
        assert b"hello" not in await broken.rest()
        for client in others:
            await client.until(b"hello")


@pytest.mark.heavy
async def test_keepalives_on_request_come_between_records_and_tell_of_trouble(virtual_clock):
    async with live(records_max="3") as it:
        stream = await it.stream("?keepalive=2")
        await wait_all_tasks_blocked()  # The timer starts after the first line.
        for _ in range(3):
            virtual_clock.jump(0.5)
            post(it.node, "x")
            assert (await stream.event())["event"] == "record"
        last_s = trio.current_time()
        event = await stream.event()
        assert (event["event"], event["interval_s"], event["trouble"]) == ("keepalive", 2, "full")
        assert trio.current_time() - last_s < 1
        for wrong in ("0", "16", "2s", "nan"):
            assert b"from 1 to 15" in (await (await it.get(f"/v1/stream?keepalive={wrong}")).answer()).body


@pytest.mark.parametrize("path", ["/v1/stream", "/a/sse"])
async def test_an_event_source_is_dropped_where_others_get_503(path, monkeypatch):
    known, unknown = "Authorization: Bearer known", "Authorization: Bearer tk_" + "0" * 29
    async with live(access=Access(credentials=Credentials(read_token=sha256(b"known").digest()))) as it:
        monkeypatch.setattr(type(it.node.tokens), "is_usable", False)
        it.feeds.close()
        for login in (known, unknown):
            assert await (await it.get(path, login, *EVENT_SOURCE)).rest() == b""
            assert (await (await it.get(path, login, EVENT_SOURCE[0])).answer()).status == 503
        assert (await (await it.get(path, *EVENT_SOURCE)).answer()).status == 401
