"""A message as a request to a webhook, in the form that `dayfly watch --post` sends."""

from hashlib import sha256

import msgspec

from node.client import ReceivedRecord
from node.client.request import JSON
from node.delivery.signing import signing_key, webhook_headers
from node.notify.message import Message
from node.notify.rule import Rule


def request(rule: Rule, message: Message, ttl_ms: int, wall_ms: int) -> tuple[bytes, dict[str, str]]:
    """Return the body and the headers. A dead man's switch gets the text, because it may show the body."""
    record = _received(message, ttl_ms, wall_ms)
    body = message.text.encode() if rule.every_ms else msgspec.json.encode(record)
    headers = webhook_headers(record, body, signing_key(rule.secret) if rule.secret else b"", wall_ms)
    return body, headers | {"content-type": "text/plain; charset=utf-8" if rule.every_ms else JSON}


def _received(message: Message, ttl_ms: int, wall_ms: int) -> ReceivedRecord:
    if (record := message.record) is not None:
        id, raw, signature, attributes = record.id, record.raw, record.signature, record.attributes
        time_stamp, expires_at, digest = record.time_stamp, record.ends_at(ttl_ms), record.digest
    else:
        id, raw, signature = message.id, message.text, ""
        attributes = {"title": message.title, "tags": ",".join(message.tags), "click": message.click}
        attributes = {name: text for name, text in attributes.items() if text}
        attributes["priority"] = str(message.priority)
        # The digest is part of `webhook-id`, which must be the same in a repeat.
        time_stamp, expires_at, digest = wall_ms, wall_ms + ttl_ms, sha256(id.encode()).digest()
    size = len(raw.encode())
    return ReceivedRecord(id, raw, signature, time_stamp, expires_at, digest.hex(), size, "", attributes)
