"""A message as a request to a webhook, in the form that `dayfly watch --post` sends."""

from hashlib import sha256

import msgspec

from node.apps.alerts.notify.message import Message
from node.apps.alerts.notify.rule import Rule
from node.delivery.signing import signing_key, webhook_headers
from node.http_client.media_types import JSON
from node.schema.records import ReceivedRecord


def request(rule: Rule, message: Message, ttl_ms: int, wall_ms: int) -> tuple[bytes, dict[str, str]]:
    """Return the body and the headers. A dead man's switch gets the text, because it may show the body."""
    record = _received(message, ttl_ms, wall_ms)
    if rule.every_ms:
        body = message.text.encode()
        content_type = "text/plain; charset=utf-8"
    else:
        body = msgspec.json.encode(record)
        content_type = JSON
    key = signing_key(rule.secret) if rule.secret else b""
    return body, webhook_headers(record, body, key, wall_ms) | {"content-type": content_type}


def _received(message: Message, ttl_ms: int, wall_ms: int) -> ReceivedRecord:
    """Return the message's record as clients see it, or make one up for a message without a record."""
    record = message.record
    if record is not None:
        return ReceivedRecord(
            id=record.id,
            raw=record.raw,
            signature=record.signature,
            time_stamp=record.time_stamp,
            expires_at=record.ends_at(ttl_ms),
            digest=record.digest.hex(),
            size=len(record.raw.encode()),
            cursor="",
            attributes=record.attributes,
        )
    attributes = {"title": message.title, "tags": ",".join(message.tags), "click": message.click}
    attributes = {name: text for name, text in attributes.items() if text}
    attributes["priority"] = str(message.priority)
    # The digest is part of `webhook-id`, which must be the same in a repeat.
    digest = sha256(message.id.encode()).hexdigest()
    size = len(message.text.encode())
    return ReceivedRecord(
        id=message.id,
        raw=message.text,
        signature="",
        time_stamp=wall_ms,
        expires_at=wall_ms + ttl_ms,
        digest=digest,
        size=size,
        cursor="",
        attributes=attributes,
    )
