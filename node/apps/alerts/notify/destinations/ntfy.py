"""A message as a request to an ntfy server. The text is the body, and all else is in headers.

The Android app redraws a notification that still shows without a sound. So each alarm and reminder has a
sequence id of its own, and a recovery takes that of the last one. Clearing one fixed sequence first would
lose alarms: of two events in one second, an app that polls keeps only the first.
"""

from base64 import b64encode
from hashlib import sha256
from urllib.parse import SplitResult, parse_qs, quote, unquote

from node.apps.alerts.notify.message import DEFAULT_PRIORITY, Message
from node.apps.alerts.notify.services import NTFY, option_in

# ntfy turns a body of 4,096 bytes or more into a file.
_BODY_BYTES_MAX = 4_000
_HEADER_BYTES_MAX = 1_000

_PRIORITY_NAMES = ("x-priority", "priority", "prio", "p")


def url_error(url: SplitResult) -> str:
    if not url.path.strip("/"):
        return f"the URL has no topic; write {url.scheme}://HOST/TOPIC"
    if parse_qs(url.query.lower()).keys() & {"x-template", "template", "tpl"}:
        return "the URL asks for a template, so ntfy would run the texts of records; remove that parameter"
    return ""


def request(url: SplitResult, message: Message, series: str) -> tuple[bytes, dict[str, str]]:
    """Return the body and the headers. What the message leaves open, the URL's query may set.

    The message replaces an earlier one of the same `series`, unless the URL's path has a sequence id.
    """
    texts = {"x-title": message.title, "x-tags": ",".join(message.tags)}
    headers = {name: _encoded(_cut(text, _HEADER_BYTES_MAX)) for name, text in texts.items() if text}
    headers["content-type"] = "text/plain; charset=utf-8"
    click = message.click.encode()
    if 0 < len(click) <= _HEADER_BYTES_MAX:  # half a link would mislead
        headers["x-click"] = _encoded(click)
    is_too_loud = message.is_recovery and option_in(url.geturl(), *_PRIORITY_NAMES).startswith(NTFY.emergency)
    if message.priority != DEFAULT_PRIORITY or is_too_loud:
        headers["x-priority"] = str(message.loudness)
    headers["x-sequence-id"] = _sequence_id(series)
    return _cut(message.text, _BODY_BYTES_MAX), headers | _token_auth(url)


def cancellation(url: SplitResult, series: str) -> tuple[str, dict[str, str]]:
    """Return the URL and the headers with which DELETE removes the message of `series`."""
    path = url.path.rstrip("/")
    if not has_sequence_id(url):
        path += f"/{_sequence_id(series)}"
    return url._replace(path=path).geturl(), _token_auth(url)


def has_sequence_id(url: SplitResult) -> bool:
    """Return whether the path is `/TOPIC/SEQUENCE_ID`."""
    return "/" in url.path.strip("/")


def _sequence_id(series: str) -> str:
    return sha256(series.encode()).hexdigest()[:32]  # ntfy allows few characters


def _token_auth(url: SplitResult) -> dict[str, str]:
    """Return the header for `TOKEN@HOST`."""
    if url.username and url.password is None:
        return {"authorization": f"Bearer {quote(unquote(url.username), '+/=')}"}
    return {}


def _cut(text: str, bytes_max: int) -> bytes:
    return text.encode()[:bytes_max].decode(errors="ignore").encode()


def _encoded(text: bytes) -> str:
    """Return a header's value, in RFC 2047 unless it is plain ASCII that ntfy would not take for that."""
    plain = text.decode()
    if plain.isascii() and plain.isprintable() and "=?" not in plain:
        return plain
    return f"=?UTF-8?B?{b64encode(text).decode()}?="
