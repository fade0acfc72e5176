"""Convert an ntfy publish request to a record.

A field in a JSON or form body wins over a header, and a header over the query.
"""

import re
from base64 import b64encode
from collections.abc import Iterable, Mapping
from typing import Annotated, Final

import msgspec

from api.access.topics import NAME, is_name
from api.errors import Problem
from api.http.params import header_text
from api.http.reply import media_type
from api.ntfy.actions import Action, parse_actions, write_actions
from node.admission import PostedRecord
from node.inputs.priority import PRIORITIES, required_level
from node.inputs.text import NotText, charset_of, decode
from validator.label import LABEL_BYTES_MAX

# Stands for an empty message, since a record cannot be empty.
EMPTY_MESSAGE: Final = "triggered"

# The `type` of a record whose text is base64, written as in a data URL.
BINARY: Final = "application/octet-stream;base64"

# The UnifiedPush specification requires this size, and phones rely on it.
ENCRYPTED_BYTES_MAX: Final = 4_096

# The TTL for `Cache: no`: long enough to reach all connected phones.
UNCACHED_S: Final = 60

# A longer attribute is refused before its blanks and controls are removed, which takes 60 ms a megabyte.
_CLEANED_CHARS_MAX: Final = 65_536

_CONTROLS: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]+")

# The header `Priority` of RFC 9218 has another meaning. Browsers and proxies send it by themselves.
_TRAFFIC_PRIORITY: Final = re.compile(r"(u=[0-7]|i)(\s*,\s*(u=[0-7]|i))*")

# The header and query aliases of each field.
_NAMES: Final = {
    "title": ("x-title", "title", "t", "dayfly-title"),
    "message": ("x-message", "message", "m"),
    "priority": ("x-priority", "priority", "prio", "p", "dayfly-priority"),
    "tags": ("x-tags", "tags", "tag", "ta", "dayfly-tags"),
    "click": ("x-click", "click", "dayfly-click"),
    "icon": ("x-icon", "icon", "dayfly-icon"),
    "actions": ("x-actions", "actions", "action", "dayfly-actions"),
    "attach": ("x-attach", "attach", "a"),
    "filename": ("x-filename", "filename", "file", "f"),
    "markdown": ("x-markdown", "markdown", "md"),
    "delay": ("x-delay", "delay", "x-at", "at", "x-in", "in"),
    "email": ("x-email", "x-e-mail", "email", "e-mail", "mail", "e"),
    "call": ("x-call", "call"),
    "template": ("x-template", "template", "tpl"),
    "cache": ("x-cache", "cache"),
    "sequence_id": ("x-sequence-id", "sequence-id", "sid"),
    "up": ("x-unifiedpush", "unifiedpush", "up"),
}

FIELD_BY_NAME: Final = {name: field for field, names in _NAMES.items() for name in names}

_SEPARATORS: Final = {"tags": ",", "actions": ";"}

# ntfy's features that this node lacks, with their error codes. They are refused, not silently ignored.
_REFUSED: Final = {
    "delay": (40004, "this node cannot send messages later; send it when it is due"),
    "email": (40001, "this node sends no e-mail"),
    "call": (40032, "this node makes no phone calls"),
    "template": (40043, "this node has no templates; send the finished text"),
    "attach": (40014, "this node does not pass on files; put the link into the message, or into `click`"),
}


class JsonMessage(msgspec.Struct, frozen=True):
    """A message for a topic of ntfy, as JSON. Only `topic` is required."""

    topic: Annotated[str, msgspec.Meta(extra_json_schema={"pattern": f"^{NAME}$"})]
    message: str | None = None
    title: str | None = None
    tags: list[str] | None = None
    priority: int | str | None = None
    click: str | None = None
    icon: str | None = None
    actions: list[Action] | str | None = None
    attach: str | None = None
    filename: str | None = None
    markdown: bool | None = None
    delay: str | int | None = None
    email: str | None = None
    call: str | None = None
    cache: str | None = None
    sequence_id: str | None = None


def merged(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Fold the names of headers or parameters. Repeated lists are joined; else the first value counts."""
    found: dict[str, str] = {}
    for sent_name, value in pairs:
        name = sent_name.lower()
        if not found.get(name):
            found[name] = value
        elif value and (separator := _SEPARATORS.get(FIELD_BY_NAME.get(name, ""))):
            found[name] = f"{found[name].rstrip(separator)}{separator}{value}"
    return found


class NtfyParams:
    """The fields of a request, by any alias. `json` holds those of a JSON or form body."""

    def __init__(
        self, headers: Mapping[str, str], query: Mapping[str, str], json: Mapping[str, str] | None = None
    ) -> None:
        self._headers = headers
        self._query = query
        self._json = json or {}
        # Most fields are absent, and to try all their aliases would take longer than to store the record.
        self._sent = {*self._json, *map(FIELD_BY_NAME.get, (*headers, *query))}

    def with_fields(self, json: Mapping[str, str]) -> "NtfyParams":
        return NtfyParams(self._headers, self._query, json)

    def text(self, *names: str) -> str:
        """Return the first non-empty header or URL parameter with one of these names. Headers come first."""
        for name in names:
            text = header_text(name, self._headers[name]).strip() if name in self._headers else ""
            if text and not (name == "priority" and _TRAFFIC_PRIORITY.fullmatch(text)):
                return text
        return next((text for name in names if (text := self._query.get(name, "").strip())), "")

    def value(self, name: str) -> str:
        """Return a field of `_NAMES`, or an empty string."""
        if name not in self._sent:
            return ""
        return self._json.get(name, "").strip() or self.text(*_NAMES[name])

    def message(self) -> str:
        """Return the field `message`. `\\n` is a line break only in headers and the query, as in ntfy."""
        if "message" not in self._sent:
            return ""
        return self._json.get("message", "").strip() or self.text(*_NAMES["message"]).replace("\\n", "\n")

    def is_encrypted(self) -> bool:
        """Return whether the body is a message of UnifiedPush or Web Push."""
        return self.is_set("up") or self._headers.get("content-encoding", "").lower() == "aes128gcm"

    def is_set(self, name: str) -> bool:
        return is_true(self.value(name))


def is_true(text: str) -> bool:
    return text.lower() in ("1", "yes", "true", "on")


def body_text(body: bytes, content_type: str, what: str = "the body") -> str:
    """Return the text in a body or a form field. Raises Problem if it holds none."""
    try:
        return decode(body, charset_of(content_type))
    except NotText as error:
        advice = "; this node passes on texts, but no files or compressed data" if error.binary else ""
        raise _invalid(40014, f"{what} {error}{advice}") from None


def record_of(id: str, params: NtfyParams, body: bytes, content_type: str, series: str = "") -> PostedRecord:
    """Convert a message to a record. `series` is the sequence id from the path, if any.

    Raises Problem for an invalid value or an unsupported feature.
    """
    for name, (number, why) in _REFUSED.items():
        if params.value(name):
            raise Problem("bad-request", f"{name}: {why}", ntfy=number)
    series = series or params.value("sequence_id")
    if series:
        _check_series(series)
    raw, kind = _text(params, body, content_type)
    if not kind and (params.is_set("markdown") or media_type(content_type) == "text/markdown"):
        kind = "text/markdown"
    for name in ("title", "tags", "click", "icon"):
        if len(text := params.value(name)) > _CLEANED_CHARS_MAX:
            _check_size({name: text})
    actions, priority = parse_actions(params.value("actions")), params.value("priority")
    attributes = {
        "title": params.value("title"),
        "priority": "" if priority in ("", "0") else PRIORITIES[priority_of(priority) - 1],
        "tags": ",".join(filter(None, [tag.strip() for tag in params.value("tags").split(",")])),
        "click": params.value("click"),
        "icon": _icon(params.value("icon")),
        "actions": write_actions(actions),
        "series": series,
        "type": kind,
    }
    ttl = UNCACHED_S if params.value("cache").lower() in ("0", "no", "false", "off") else None
    label = _without_empty(attributes)
    if label:
        _check_size(label | {"ttl": str(ttl)} if ttl else label)
    return PostedRecord(raw, id, None, label, ttl)


def is_uncached(record_id: str, message_id: str, attributes: Mapping[str, str]) -> bool:
    """Return whether a record was posted with `Cache: no`. Other routes do not name records by message id."""
    return attributes.get("ttl") == str(UNCACHED_S) and record_id.endswith(f"/{message_id}")


def end_of(id: str, series: str, ends: str) -> PostedRecord:
    """Return the record that dismisses a notification: `ends` is `clear` (mark as read) or `delete`.

    Raises Problem if `series` is not a valid name.
    """
    _check_series(series)
    return PostedRecord(series, id, None, {"series": series, "ends": ends})


def _check_series(name: str) -> None:
    if not is_name(name):
        raise _invalid(
            40049, f"the sequence id {name[:80]!r} is not valid; use 1 to 64 letters, digits, - and _"
        )


def _check_size(attributes: Mapping[str, str]) -> None:
    sizes = {name: len(f"{name}: {text}\n".encode()) for name, text in attributes.items()}
    if (size := sum(sizes.values())) > LABEL_BYTES_MAX:
        raise _invalid(
            41301,
            f"title, tags, click, icon and actions may have {LABEL_BYTES_MAX} bytes together,"
            f" and have {size}; shorten `{max(sizes, key=sizes.__getitem__)}`",
        )


def _text(params: NtfyParams, body: bytes, content_type: str) -> tuple[str, str]:
    """Return the text of a message and its type. The type is empty for plain text."""
    if body and params.is_encrypted():
        if len(body) > ENCRYPTED_BYTES_MAX:
            raise _invalid(
                41301, f"the message has {len(body)} bytes; at most {ENCRYPTED_BYTES_MAX} are allowed"
            )
        try:
            return decode(body, exact=True), ""
        except NotText:
            return b64encode(body).decode(), BINARY
    text, message = body_text(body, content_type), params.message()
    if params.value("filename"):  # a text that was sent as a file, because it is long
        text = "\n\n".join(filter(None, [message, text.strip()]))
    return text.strip() or message or EMPTY_MESSAGE, ""


def priority_of(text: str) -> int:
    """Parse a priority's number or name. Raises Problem."""
    try:
        return required_level(text)
    except ValueError as error:
        raise _invalid(40007, str(error)) from None


def _icon(url: str) -> str:
    if url and not url.lower().startswith(("http://", "https://")):
        raise _invalid(40021, f"the icon {url[:80]!r} is not an http or https address")
    return url


def _without_empty(attributes: Mapping[str, str]) -> dict[str, str] | None:
    """Drop empty attributes, and replace control characters with spaces, because attributes forbid them."""
    cleaned = {name: _CONTROLS.sub(" ", text).strip() for name, text in attributes.items() if text}
    return {name: text for name, text in cleaned.items() if text} or None


def _invalid(number: int, detail: str) -> Problem:
    return Problem("bad-request", detail, ntfy=number)
