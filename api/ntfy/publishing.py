"""Publish to an ntfy topic. The Quart views and the fast path both call this, so nothing here knows Quart."""

import secrets
from collections.abc import Callable
from typing import NamedTuple

from api.feeds.encodings import record_view
from api.http.reply import media_type
from api.ntfy.bodies import read_form, read_json
from api.ntfy.message_id import ENTROPY_BITS, make_id
from api.ntfy.messages import Message, message_of
from api.ntfy.old_login import refuse_old_login
from api.ntfy.posting import NtfyParams, end_of, record_of
from api.ntfy.reading import TopicFeeds
from api.publish import publish
from node.admission import PostedRecord
from node.node import Node


class Publication(NamedTuple):
    """A request to publish, after the access checks.

    Attributes:
        topic: not yet checked. Empty for `POST /`, whose JSON body names it.
        series: the sequence id in the path, or empty.
        base_url: returns this node's URL as the client sees it. That is slow, so call it only for a link.
    """

    topic: str
    series: str
    params: NtfyParams
    body: bytes
    content_type: str
    base_url: Callable[[], str]


class Publishing:
    """All methods raise Problem."""

    def __init__(self, node: Node, topics: TopicFeeds) -> None:
        self._node = node
        self._topics = topics

    async def publish(self, sent: Publication) -> Message:
        topic, series, params, body, content_type, _ = sent
        if not topic:
            topic, fields = read_json(body, content_type)
            params, body, content_type = params.with_fields(fields), b"", ""
        refuse_old_login(topic, body)
        id = self._new_id(topic)
        if body and media_type(content_type) == "multipart/form-data":
            params, body, content_type = params.with_fields(await read_form(body, content_type)), b"", ""
        return await self._store(record_of(id, params, body, content_type, series))

    async def end(self, topic: str, series: str, ends: str) -> Message:
        """Dismiss a notification; see `end_of`."""
        return await self._store(end_of(self._new_id(topic), series, ends))

    def _new_id(self, topic: str) -> str:
        message_id = make_id(self._node.wall_ms(), secrets.randbits(ENTROPY_BITS))
        return f"{self._topics.check_topic(topic)}/{message_id}"

    async def _store(self, posted: PostedRecord) -> Message:
        record, _ = await publish(self._node, posted)
        return message_of(record_view(self._node, record))
