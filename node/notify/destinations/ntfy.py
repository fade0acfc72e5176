"""A message as a request to an ntfy server. The text is the body, and all else is in headers."""

from base64 import b64encode
from hashlib import sha256
from urllib.parse import SplitResult, parse_qs, quote, unquote

from node.notify.message import DEFAULT_PRIORITY, Message

# ntfy turns a body of 4,096 bytes or more into a file.
_BODY_BYTES_MAX = 4_000
_HEADER_BYTES_MAX = 1_000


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
    if message.priority != DEFAULT_PRIORITY:
        headers["x-priority"] = str(message.priority)
    headers["x-sequence-id"] = sha256(series.encode()).hexdigest()[:32]  # ntfy allows few characters
    if url.username and url.password is None:
        headers["authorization"] = f"Bearer {quote(unquote(url.username), '+/=')}"
    return _cut(message.text, _BODY_BYTES_MAX), headers


def _cut(text: str, bytes_max: int) -> bytes:
    return text.encode()[:bytes_max].decode(errors="ignore").encode()


def _encoded(text: bytes) -> str:
    """Return a header's value, in RFC 2047 unless it is plain ASCII that ntfy would not take for that."""
    plain = text.decode()
    if plain.isascii() and plain.isprintable() and "=?" not in plain:
        return plain
    return f"=?UTF-8?B?{b64encode(text).decode()}?="
