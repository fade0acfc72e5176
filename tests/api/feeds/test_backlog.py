"""A feed that opens before its node is ready gets what is posted from then on, and nothing older."""

import json
import signal
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import pytest
import redis
from websockets.sync.client import connect

from api.apps.ntfy.message_id import id_of
from api.apps.ntfy.resume import ResumeIndex
from api.feeds.encodings import NdjsonEncoding
from api.feeds.hub import Feeds
from dayfly.client import Client
from tests.api.feeds.records import wire
from tests.node.data.clocks import nodes, until
from tests.processes import cluster, free_port, wait_until


def read(feed):
    events = []
    while chunk := feed.next_chunk():
        events += map(json.loads, chunk.data.splitlines())
    return [event["id"] for event in events if "id" in event]


@pytest.mark.parametrize("skew_ms", [-30_000, 0, 30_000])
async def test_the_start_is_read_on_the_clock_of_the_peer(tmp_path, skew_ms, virtual_clock):
    address = f"127.0.0.1:{free_port()}"
    async with nodes(tmp_path) as start:
        node = await start(peer=address, join=f"127.0.0.1:{free_port()}")
        peer = await start(skew_ms - 2_000)
        peer.submit("old", "x", None)
        peer.retract("gone")
        peer.clock.offset_ms = skew_ms
        feeds = Feeds(node)
        feed = feeds.follow(feeds.position("now"), "", NdjsonEncoding())
        cursor = feed.cursor
        node.submit("own", "x", None)
        await until(lambda: node.wall_ms() > feeds.position(cursor).start_ms + 2)
        peer.submit("new", "x", None)
        peer.cluster._start(peer.cluster._dial, address)
        await until(lambda: len(node) == 4)
        again = feeds.follow(feeds.position(cursor), "", NdjsonEncoding())
        assert read(feed) == read(again) == ["own", "new"]


async def test_a_phone_that_resumes_gets_nothing_from_long_before_its_last_message(tmp_path):
    async with nodes(tmp_path) as start:
        peer = await start(-120_000)
        peer.submit("t/old", "x", None)
        peer.clock.offset_ms = 0
        last = peer.submit("t/last", "x", None).record
        peer.submit("t/missed", "x", None)
        node = await start()
        feeds = Feeds(node)
        place = await ResumeIndex(node).after(id_of(last.id, last.time_stamp, last.digest.hex()), exact=False)
        feed = feeds.follow(place, "", NdjsonEncoding())
        node.cluster._start(node.cluster._dial, peer.peer_address)
        await until(lambda: node.cluster.ready)
        assert read(feed) == ["t/last", "t/missed"]
        node.admit([wire("t/late", node.wall_ms() - 120_000)], "peer")
        assert read(feed) == ["t/late"]


def listens(node):
    with suppress(OSError):
        return node.ask("GET", "/healthz").status == 200
    return False


@pytest.mark.heavy
def test_no_kind_of_feed_replays_what_the_node_copies():
    with cluster() as c, ExitStack() as stack:
        address, redis_port = f"127.0.0.1:{free_port()}", free_port()
        peer = c.add("--peer", address, multicast=False)
        wait_until(lambda: listens(peer), "the peer listens")
        # Feeds also have random names and ids, which can contain "old" or "new", but no space.
        old_ms = peer.post("old text", "alerts/old")["time_stamp"]
        peer.wait_ready()
        # The node knows the peer's clock only to within the delay of the handshake.
        wait_until(lambda: peer.get("/v1/node")["wall_ms"] > old_ms + 2_500, "the record is clearly older")
        peer.signal(signal.SIGSTOP)
        stack.callback(peer.signal, signal.SIGCONT)
        node = c.add("--join", address, "--redis", f"127.0.0.1:{redis_port}", multicast=False)
        wait_until(lambda: listens(node), "the node listens")

        def stream(path):
            connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", node.port, timeout=20)))
            connection.request("GET", path, headers={"accept": "application/x-ndjson"})
            return map(bytes.decode, connection.getresponse())

        def socket(path):
            return stack.enter_context(connect(f"ws://127.0.0.1:{node.port}{path}", proxy=None))

        feeds = {path: stream(path) for path in ("/v1/stream", "/alerts/json")}
        feeds |= {path: socket(path) for path in ("/v1/ws", "/websocket", "/alerts/ws")}
        feeds["/v1/ws"].send('{"op":"subscribe"}')
        feeds["/v1/ws"].recv()
        channel = stack.enter_context(redis.Redis("127.0.0.1", redis_port, socket_timeout=20).pubsub())
        channel.subscribe("alerts")
        feeds["redis"] = (message["data"].decode() for message in channel.listen())
        watch = stack.enter_context(Client(node.url).watch())
        watch.wait_for_batch()  # its start
        feeds["watch"] = (record.raw for record in watch)
        cursor = node.get("/v1/records?since=now")["next"]
        assert node.ask("GET", "/readyz").status == 503

        peer.signal(signal.SIGCONT)
        node.wait_ready()
        assert channel.get_message(timeout=20)["type"] == "subscribe"
        peer.post("new text", "alerts/new")
        feeds["poll"] = [r["raw"] for r in node.get(f"/v1/records?since={cursor}&wait=20s")["records"]]
        first = {
            kind: next(t for t in feed if "old text" in t or "new text" in t) for kind, feed in feeds.items()
        }
        assert [kind for kind, text in first.items() if "old text" in text] == []
