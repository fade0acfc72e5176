"""Post each record to a URL. Headers and signature follow the specification "Standard Webhooks"."""

import hmac
import http.client
import ssl
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from urllib.parse import quote, urlsplit

import msgspec
import trio

from dayfly.bridges.sink import BridgeError, Failure
from node.client import BadOption, ReceivedRecord
from node.client.connection import http_connection, url_auth
from node.client.request import JSON, asked_pause_s, secret_option
from node.version import VERSION

WEBHOOK_TIMEOUT_S = 30.0

# The receiver or its proxy is temporarily unavailable.
_AWAY = (408, 429, 502, 503, 504)

# These stop the bridge, as redirects do, because every later record would be refused too.
_CLOSED = (401, 404, 405, 410)


class Webhook:
    """Posts records to one URL. Errors name only the host, because the rest of a URL is often a secret.

    Args:
        secret: `whsec_…` or `file:PATH`; empty to send no signature.
        plain: whether to send only the text of a record, instead of the record as JSON.

    Raises:
        BadOption: the URL or the secret cannot be used.
    """

    def __init__(self, url: str, secret: str, wall_ms: Callable[[], int], *, plain: bool) -> None:
        url = secret_option("--post", url) if url.startswith("file:") else url
        try:
            parts = urlsplit(url)
            self._host = (parts.hostname or "").encode("idna").decode()
            if not self._host or parts.scheme not in ("http", "https"):
                raise ValueError
            _ = parts.port  # raises if it is invalid
            context = ssl.create_default_context() if parts.scheme == "https" else None
            self._connect = partial(http_connection, parts, WEBHOOK_TIMEOUT_S, context)
        except ValueError:
            raise BadOption("--post: this is not a URL; write for example https://example.org/hook") from None
        self._target = quote((parts.path or "/") + (parts.query and f"?{parts.query}"), "/?%&=+:@,;!$'()*")
        self._headers = {"user-agent": f"dayfly/{VERSION}"}
        self._headers["content-type"] = "text/plain; charset=utf-8" if plain else JSON
        if parts.username or parts.password:
            self._headers |= url_auth(parts)
        self._key = _key(secret) if secret else b""
        self._plain = plain
        self._wall_ms = wall_ms

    async def send(self, record: ReceivedRecord) -> Failure | None:
        """Post one record to the webhook. Return None on success, or else the failure.

        Raises BridgeError if the receiver redirects, rejects the URL or the secret, or wants no more records.
        """
        if record.expires_at <= self._wall_ms():
            return Failure("it has expired meanwhile", final=True)
        try:
            status, pause_s = await trio.to_thread.run_sync(self._post, record, abandon_on_cancel=True)
        except (OSError, http.client.HTTPException) as error:
            why = getattr(error, "strerror", None) or error
            return Failure(f"{self._host} does not answer ({why})", away=True)
        reason = f"{self._host} answered {status} {http.client.responses.get(status, '')}".strip()
        if status in _CLOSED or 300 <= status < 400:
            raise BridgeError(f"{reason}; check the URL and the secret")
        if status in _AWAY:
            return Failure(reason, away=True, pause_s=pause_s)
        return None if 200 <= status < 300 else Failure(reason, final=status < 500, pause_s=pause_s)

    def _post(self, record: ReceivedRecord) -> tuple[int, float]:
        body = record.raw.encode() if self._plain else msgspec.json.encode(record)
        id, now = _event_id(record), str(self._wall_ms() // 1000)
        headers = self._headers | {"webhook-id": id, "webhook-timestamp": now}
        if self._key:
            signature = hmac.digest(self._key, f"{id}.{now}.".encode() + body, "sha256")
            headers["webhook-signature"] = f"v1,{b64encode(signature).decode()}"
        with closing(self._connect()) as connection:
            connection.connect()
            with suppress(ConnectionError):  # it may refuse a large body before it has read all
                connection.request("POST", self._target, body, headers)
            with connection.getresponse() as response:
                return response.status, asked_pause_s(response, self._wall_ms())


def _event_id(record: ReceivedRecord) -> str:
    """A record's id is free again when it has expired, so add the digest. Dots separate the signed parts."""
    return f"{quote(record.id).replace('.', '%2E')}@{record.digest[:16]}"


def _key(secret: str) -> bytes:
    text = secret_option("--secret", secret).removeprefix("whsec_")
    with suppress(ValueError):
        if key := b64decode(text + "=" * (-len(text) % 4), validate=True):
            return key
    raise BadOption("--secret: write whsec_ and then base64, such as the output of `openssl rand -base64 32`")
