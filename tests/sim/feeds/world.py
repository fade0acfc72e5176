"""Real stores, feeds and checkpoints, with modelled clocks, links and disks. It needs a running trio."""

from functools import cache
from types import SimpleNamespace

import msgspec

from api.feeds.encodings import NdjsonEncoding
from api.feeds.hub import Feeds
from cluster.protocol.engine_io import Now
from eventbus import EventBus, RecordRetracted, RecordStored
from node.node import Node
from storage import Inserted, open_store
from tests.api.live import make_node
from validator import Record
from validator.label import join_label

START_MS = 1_800_000_000_000


@cache
def _config(ttl_s):
    return make_node(ttl=f"{ttl_s}s").config


class World:
    def __init__(self, ttl_s, skews_ms):
        self.config = _config(ttl_s)
        self.now_ms = START_MS
        self.posted = 0
        self.hosts = [Host(self, skew_ms) for skew_ms in skews_ms]


class Host:
    """A machine with a node. What others post waits in `inbox` until `receive`."""

    def __init__(self, world, skew_ms):
        self.world, self.skew_ms = world, skew_ms
        self.is_cut = False
        self.knows_checkpoints = True
        self.inbox, self.outbox = [], []
        self.start([])

    def wall_ms(self):
        return self.world.now_ms + self.skew_ms

    def peers(self):
        return [host for host in self.world.hosts if host is not self and not (host.is_cut or self.is_cut)]

    def records(self):
        return self.store.page(b"", self.wall_ms(), 10**9)

    def start(self, saved):
        """Start a new node that has these records on its disk."""
        self.store = open_store(self.world.config.ttl_ms)
        self.node = Node(self.world.config, lambda: Now(0.0, self.wall_ms()), self.store)
        self.node.bus = EventBus()
        self.node.cluster = SimpleNamespace(
            ready=True,
            least_offsets_ms=lambda: [peer.skew_ms - self.skew_ms for peer in self.peers()],
            security=SimpleNamespace(session_secrets=[b"of the cluster"]),
        )
        self.add(saved)
        self.feeds = Feeds(self.node)

    def add(self, records):
        wall_ms = self.wall_ms()
        live = [record for record in records if self.node.ends_at(record) > wall_ms]
        events = []
        for record, answer in zip(live, self.store.add_many(live, wall_ms), strict=True):
            if isinstance(answer, Inserted):
                if record.is_tombstone:
                    events.append(RecordRetracted(record, b"", ""))
                events.append(RecordStored(answer.seq, record, ""))
        self.node.bus.publish(*events)

    def post(self, topic="a/", *, id=None, ttl_s=0, is_tombstone=False):
        self.world.posted += 1
        label = join_label({"ttl": str(ttl_s)}) if ttl_s else ""
        raw = "" if is_tombstone else f"text {self.world.posted}"
        id = id or f"{topic}{self.world.posted}"
        record = Record.of(id, raw, "", self.wall_ms(), label, self.world.config.ttl_ms)
        self.add([record])
        self.outbox.append(record)

    def send(self):
        if not self.is_cut:
            for host in self.world.hosts:
                if host is not self:
                    host.inbox += self.outbox
            self.outbox = []

    def receive(self):
        if not self.is_cut:
            self.add(self.inbox)
            self.inbox = []

    def sweep(self):
        while self.store.expire(self.wall_ms(), 20):
            pass


class Client:
    """Keeps the last cursor and checkpoint. `unread` has the lines that are on their way to it."""

    def __init__(self, since="all", prefix=""):
        self.cursor, self.checkpoint, self.prefix = since, "new", prefix
        self.has = set()
        self.repeats = self.partial_resets = 0
        self.reader = None

    def connect(self, host):
        self.disconnect()
        self.host, feeds, encoding = host, host.feeds, NdjsonEncoding()
        checkpoint = self.checkpoint if host.knows_checkpoints else ""
        position = feeds.position(self.cursor, any_time=True)  # A slow host can be far behind a start.
        self.feed = feeds.follow(position, self.prefix, encoding, checkpoint)
        self.reader = feeds.open("ndjson", "127.0.0.1")
        self.reader.attach(self.feed)
        self.unread = [encoding.keep_alive(self.feed.cursor)]

    def disconnect(self):
        if self.reader is not None:
            self.reader.close()
        self.reader = None

    def read(self, steps=10**9):
        """Take this many lines or chunks. Return whether the feed has no more."""
        for _ in range(steps):
            if self.unread:
                self._take(msgspec.json.decode(self.unread.pop(0)))
            elif (chunk := self.feed.next_chunk()) is not None:
                self.unread = chunk.data.splitlines()
            else:
                return True
        return False

    def _take(self, event):
        self.cursor = event["cursor"]
        self.checkpoint = event.get("checkpoint", self.checkpoint)
        self.partial_resets += event.get("partial", False)
        if event["event"] in ("record", "retracted"):
            assert event["id"].startswith(self.prefix)
            key = event["id"], event.get("raw", ""), event["time_stamp"]
            self.repeats += key in self.has
            self.has.add(key)

    def missing(self, floor_ms=0):
        """Return the live records of its node that it should have, and lacks."""
        return [
            record
            for record in self.host.records()
            if (record.id, record.raw, record.time_stamp) not in self.has
            and record.id.startswith(self.prefix)
            and record.time_stamp >= floor_ms
        ]
