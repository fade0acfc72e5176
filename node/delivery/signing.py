"""The headers of a webhook. They follow the specification "Standard Webhooks"."""

import hmac
from base64 import b64decode, b64encode
from contextlib import suppress
from urllib.parse import quote

from node.schema.records import ReceivedRecord


def signing_key(secret: str) -> bytes:
    """Return the key in `whsec_…`. Raises ValueError, which says what to write."""
    text = secret.removeprefix("whsec_")
    with suppress(ValueError):
        if key := b64decode(text + "=" * (-len(text) % 4), validate=True):
            return key
    raise ValueError("write whsec_ and then base64, such as the output of `openssl rand -base64 32`")


def webhook_headers(record: ReceivedRecord, body: bytes, key: bytes, wall_ms: int) -> dict[str, str]:
    """Return the headers for a request. With an empty `key`, there is no signature."""
    id = _event_id(record)
    now = str(wall_ms // 1000)
    headers = {"webhook-id": id, "webhook-timestamp": now}
    if key:
        signature = hmac.digest(key, f"{id}.{now}.".encode() + body, "sha256")
        headers["webhook-signature"] = f"v1,{b64encode(signature).decode()}"
    return headers


def _event_id(record: ReceivedRecord) -> str:
    """Return the `webhook-id`: the record's id, and its digest, since an id is free again after it expires.

    A retraction has its time instead of a digest. Dots are escaped, because they separate the signed parts.
    """
    return f"{quote(record.id).replace('.', '%2E')}@{record.digest[:16] or record.time_stamp}"
