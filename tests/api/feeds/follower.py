"""A client of the feed of current values, on the admission and values of a `Site`."""

import json
from types import SimpleNamespace

from api.access.counter import AddressCounter
from api.access.grant import ALL
from api.feeds.current import CurrentFeed, CurrentFeeds
from api.feeds.encodings import NdjsonEncoding
from node.core import Core
from storage import StoreReader


class _Core(SimpleNamespace):
    """What the feed needs of a node."""

    ready = True
    arrivals_at, ends_at, _leave_out = Core.arrivals_at, Core.ends_at, Core._leave_out


class Follower:
    """Keeps a table as the manual says, and connects again when its site has restarted."""

    def __init__(self, site):
        self._site, self._bus, self._digests = site, None, {}

    def read(self):
        """Return the digests of the current values, by name."""
        if self._bus is not self._site.bus:
            self._connect()
        self._feeds.check()
        while chunk := self._feed.next_chunk():
            for event in map(json.loads, chunk.data.splitlines()):
                if event["event"] == "value":
                    assert self._sent.get(event["name"]) != event["digest"], "an event is no change"
                    self._sent[event["name"]] = event["digest"]
                elif event["event"] == "removed":
                    del self._sent[event["name"]]
                else:
                    self._digests = self._sent
        return self._digests

    def _connect(self):
        site = self._site
        core = _Core(
            admission=site.admission,
            floors=site.admission.floors,
            reader=StoreReader(site.store),
            store_statistics=site.store.statistics,
            newest=site.values.newest,
            config=SimpleNamespace(ttl_ms=site.ttl_ms),
            cluster=SimpleNamespace(has_healthy_peer=False, links=True),
            wall_ms=lambda: site.wall_ms,
            now=lambda: SimpleNamespace(wall_ms=site.wall_ms, s=site.wall_ms / 1000),
        )
        self._bus, self._sent = site.bus, {}
        self._feeds = CurrentFeeds(core, AddressCounter())
        self._feeds.series_names = site.values.names
        site.bus.listen(self._feeds.on_events)
        self._feed = CurrentFeed(self._feeds, ALL, None, NdjsonEncoding())
        self._feed.open(lambda: None, "127.0.0.1")
