"""`GET /v1/topics`: what the dashboard's list has in each topic, so that a page need not load it to count."""

from bisect import insort
from contextlib import aclosing
from typing import Final

import msgspec
import trio
from quart import Blueprint, Response

from api.access.grant import Need, current_grant, needs
from api.feeds.hub import Feeds
from api.http.reply import json_response
from api.openapi.declare import JSON, ResponseDoc, operation
from api.routes.selection import Selection
from validator import Record

TOPICS_MAX: Final = 200
KEYS_MAX: Final = 100  # mirrored in api/dashboard/static/topics.js

_HEADERS: Final = {"content-type": JSON, "cache-control": "no-store"}


class TopicView(msgspec.Struct):
    """`prefix` is the ids' beginning through the first slash, and empty for ids without one. `latest` has an
    opaque key for each of the newest 100 records, oldest first. A record has the same key on every node."""

    prefix: str
    records: int = 0
    latest: list[str] = []


class TopicsView(msgspec.Struct):
    """A series counts as one record, and hidden records do not count. `topics` has the 200 in which a record
    arrived last, and `more` is true if there are others. `records` and `next_expiry` (Unix milliseconds)
    cover all topics."""

    topics: list[TopicView]
    more: bool
    records: int
    next_expiry: int | None


def make_blueprint(feeds: Feeds) -> Blueprint:
    routes = Blueprint("topics", __name__)
    lock = trio.Lock()  # many open pages delay other tasks no more than one

    @routes.get("/v1/topics")
    @needs(Need.READ)
    @operation(ResponseDoc(200, "The topics, by name.", {JSON: TopicsView}), example="curl {node}/v1/topics")
    async def list_topics() -> Response:
        """Count the records that you may read, by topic, as the dashboard lists them."""
        allowed = current_grant().require_narrowed([""])
        selection = Selection(
            feeds.position(None, "now"), only_newest=True, allowed=allowed, reads_texts=False
        )
        tally = _Tally()
        async with aclosing(selection.records(feeds.node, lock)) as found:
            async for _, record in found:
                if record is not None:
                    tally.add(record, feeds.node.ends_at(record))
        topics = [topic for _, topic in sorted(tally.topics.items())]
        return json_response(TopicsView(topics, tally.more, tally.records, tally.next_expiry), _HEADERS)

    return routes


class _Tally:
    def __init__(self) -> None:
        self.topics: dict[str, TopicView] = {}
        self.more = False
        self.records = 0
        self.next_expiry: int | None = None

    def add(self, record: Record, ends_at: int) -> None:
        self.records += 1
        self.next_expiry = min(self.next_expiry or ends_at, ends_at)
        prefix = record.id[: record.id.find("/") + 1]
        if (topic := self.topics.get(prefix)) is None:
            if len(self.topics) == TOPICS_MAX:
                self.more = True
                return
            topic = self.topics[prefix] = TopicView(prefix)
        topic.records += 1
        insort(topic.latest, f"{record.time_stamp:012x}{record.digest[:4].hex()}")
        del topic.latest[:-KEYS_MAX]
