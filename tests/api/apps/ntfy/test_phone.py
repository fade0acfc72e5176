"""What a phone shows after reconnects, retractions and a stop of its node."""

import signal
import time
from contextlib import closing
from hashlib import md5

import pytest
import trio

from api import HttpLimits
from api.apps.ntfy import reading
from api.apps.ntfy.message_id import make_id, time_of
from api.apps.ntfy.resume import ResumeIndex
from cluster.protocol.messages import WireRecord
from node.node import Node
from storage import open_store
from tests.api.apps.ntfy.client import ask, copy, events, follow, replayed, say
from tests.api.live import WebSocket, handshake, live, make_node
from tests.api.nodes import lone_node
from tests.api.rawhttp import RawClient


def arrive(node: Node, text: str, age_s: float, label: str = "") -> str:
    stamp = round(node.wall_ms() - age_s * 1000)
    id = make_id(stamp, 1)
    record = WireRecord(f"alerts/{id}", text, md5(text.encode()).hexdigest(), stamp, label)
    assert node.admit([record], "peer").stored
    return id


@pytest.mark.heavy
@pytest.mark.parametrize("ends", ["delete", "clear"])
async def test_no_end_is_sent_after_a_later_message_of_its_series(ends: str) -> None:
    async with live() as it:
        first = arrive(it.node, "full", 3, "series: disk\n")
        arrive(it.node, "disk", 2, f"ends: {ends}\nseries: disk\n")
        for _ in range(2):  # with several readers, the node keeps what it has encoded
            assert await replayed(it, "all") == ["full", f"message_{ends} disk"]
            assert await replayed(it, first) == [f"message_{ends} disk"]
        again = await say(it, "POST", "/alerts/disk", "full again")
        arrive(it.node, "disk", 1, f"ends: {ends}\nseries: disk\n")  # late, from behind a broken link
        assert await replayed(it, "all") == ["full", "full again"]
        for since in (first, again["id"]):
            assert await replayed(it, since) == ["full again"]


async def test_a_record_that_is_named_like_the_series_renews_it_too() -> None:
    async with live() as it:
        await say(it, "DELETE", "/alerts/disk")
        await say(it, "PUT", "/v1/records/alerts/disk", "full")
        assert await replayed(it, "all") == ["full"]


@pytest.mark.heavy
async def test_a_reconnect_repeats_only_ten_seconds_but_misses_no_late_message() -> None:
    async with live() as it:
        for number in range(3):
            arrive(it.node, f"morning {number}", 3600 - number)
        arrive(it.node, "just before", 105)
        arrive(it.node, "late, but seen", 900)
        noon = arrive(it.node, "noon", 100)
        elsewhere = make_id(it.node.wall_ms() - 99_000, 7)
        for since in (noon, elsewhere):
            assert await replayed(it, since) == ["just before", "noon"]
        arrive(it.node, "late", 800)
        assert await replayed(it, noon) == ["just before", "noon", "late"]


@pytest.mark.heavy
async def test_a_retraction_names_the_series_on_every_node_and_later() -> None:
    async with live() as a, live() as held_it, live() as never_held_it:
        stream = await follow(a, "/alerts/json")
        id = (await say(a, "POST", "/alerts/disk", "90 %"))["id"]
        copy(a.node, held_it.node)
        await say(a, "DELETE", f"/v1/records/alerts/{id}")
        _, gone = await stream.events(2)
        assert (gone["event"], gone["sequence_id"]) == ("message_delete", "disk")
        copy(a.node, held_it.node, hidden=False)  # as from a release that writes no note
        copy(a.node, never_held_it.node)
        assert a.node.page(b"", 9) == held_it.node.page(b"", 9)
        for node in (a, held_it, never_held_it):
            assert events(await ask(node, "GET", f"/alerts/json?poll=1&since={gone['id']}")) == []
            assert (await say(node, "GET", "/v1/records"))["records"] == []
            assert await replayed(node, id) == ["message_delete disk"]


async def test_retracting_an_earlier_message_leaves_the_later_one() -> None:
    async with live() as it:
        old = (await say(it, "POST", "/alerts/disk", "80 %"))["id"]
        await say(it, "POST", "/alerts/disk", "90 %")
        await say(it, "DELETE", f"/v1/records/alerts/{old}")
        assert await replayed(it, old) == ["90 %"]


async def test_a_record_with_any_id_can_be_taken_off_the_phone() -> None:
    async with live() as it:
        stream = await follow(it, "/alerts/json")
        await say(it, "PUT", "/v1/records/alerts/host.example", "down")
        message = await stream.event()
        await say(it, "DELETE", "/v1/records/alerts/host.example")
        assert await replayed(it, message["id"]) == [f"message_delete {message.get('sequence_id')}"]


async def test_a_node_that_stops_sends_a_phone_no_close_frame() -> None:
    with lone_node() as node:
        client = await RawClient.connect(node.port)
        await client.say(handshake("/alerts/ws"))
        await client.until(b"\r\n\r\n")
        assert (await WebSocket(client).json())["event"] == "open"
        node.process.send_signal(signal.SIGTERM)
        with trio.fail_after(HttpLimits().graceful_timeout_s):
            assert await client.rest() == b""
        await client.stream.aclose()


async def test_a_phone_is_pinged_at_its_own_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    assert reading.KEEP_ALIVE_S == 45
    monkeypatch.setattr(reading, "KEEP_ALIVE_S", 0.3)
    async with live() as it:
        socket = await it.websocket("/alerts/ws")
        assert (await socket.json())["event"] == "open"
        with trio.fail_after(HttpLimits().websocket_ping_interval_s / 4):
            assert await socket.client.take(2) == b"\x89\x00"


async def test_a_reconnect_repeats_no_message_that_was_replaced_or_removed() -> None:
    """Of a poll, the app keeps only the newest message of a series. An older one would be new to it."""
    async with live() as it:
        arrive(it.node, "90 %", 9, "series: disk\n")
        arrive(it.node, "open", 8, "series: door\n")
        arrive(it.node, "door", 7, "ends: clear\nseries: door\n")
        unnamed = arrive(it.node, "mistake", 6)
        arrive(it.node, "other", 5)
        last = arrive(it.node, "99 %", 4, "series: disk\n")
        arrive(it.node, "x", 3, f"ends: delete\nseries: {unnamed}\n")
        arrive(it.node, "1", 2, "series: fan\n")
        arrive(it.node, "2", 1, "series: fan\n")
        wanted = ["message_clear door", "other", "99 %", f"message_delete {unnamed}", "1", "2"]
        for since in (last, make_id(time_of(last) + 1, 7)):
            assert await replayed(it, since) == wanted
        assert len(events(await ask(it, "GET", "/alerts/json?poll=1&since=all"))) == 9


async def test_a_reconnect_repeats_no_value_whose_successor_was_retracted() -> None:
    async with live() as it:
        arrive(it.node, "90 %", 2, "series: disk\n")
        last = arrive(it.node, "99 %", 1, "series: disk\n")
        await say(it, "DELETE", f"/v1/records/alerts/{last}")
        assert await replayed(it, last) == ["message_delete disk"]


async def test_a_late_message_still_follows_the_last_one_after_a_restart(tmp_path) -> None:
    config = make_node().config
    for is_restarted in (False, True):
        with closing(open_store(config.ttl_ms, None, tmp_path, time.time_ns() // 10**6)) as store:
            node = Node(config, store=store)
            if not is_restarted:
                last = arrive(node, "backup done", 1)
                arrive(node, "raid is degraded", 16)
            for exact in (False, True):
                position = await ResumeIndex(node).after(last, exact=exact)
                assert "raid is degraded" in [r.raw for _, r in node.arrivals(position.after_seq, 9)]
            node.close()
