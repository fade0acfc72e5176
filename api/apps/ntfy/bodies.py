"""Request bodies that hold the fields of a message: JSON, and multipart forms."""

from typing import Final

import msgspec

from api.apps.files.bodies import Form, in_pieces
from api.apps.ntfy.posting import FIELD_BY_NAME, JsonMessage, merged
from api.errors import Problem
from api.http.params import parse_json
from node.inputs.json_text import DELAY_NAMES, place_fields
from node.inputs.text import charset_of, decode

FORM_FIELDS_MAX: Final = 64

# What other services call the text. ntfy would drop it, and the phone would show "triggered".
TEXT_KEYS: Final = ("raw", "text", "body", "content", "msg")

_NO_TOPIC: Final = (
    "the URL names no topic; post a text to /TOPIC, such as /alerts. `/` takes a JSON object, but "
)


class _Strict(JsonMessage, frozen=True, forbid_unknown_fields=True):
    """Refuses all that needs `_rewrite`, so that a key such as `Message` is not skipped."""

    topic: str = ""
    actions: str | None = None


_STRICT = msgspec.json.Decoder(_Strict)
_OBJECT = msgspec.json.Decoder(dict[str, msgspec.Raw])


def read_json(body: bytes) -> tuple[str, dict[str, str]]:
    """Return the topic and the other fields of a JSON message in UTF-8. Raises Problem."""
    try:
        message = parse_json(body, _STRICT, rewrite=_rewrite)
    except Problem as problem:
        advice = "" if body.lstrip().startswith(b"{") else _NO_TOPIC
        raise Problem(problem.code, advice + problem.detail, ntfy=40024) from None
    if not message.topic:
        raise Problem("bad-request", 'the JSON names no topic; add "topic", or post to /TOPIC', ntfy=40009)
    fields = msgspec.structs.asdict(message) | {"tags": ",".join(message.tags or ())}
    return message.topic, {name: str(value) for name, value in fields.items() if value is not None}


def _rewrite(data: bytes) -> bytes:
    fields = _OBJECT.decode(place_fields(data, (*_Strict.__struct_fields__, *TEXT_KEYS, *DELAY_NAMES)))
    # ntfy knows only `delay` here, and would send the message at once.
    times = [fields.pop(key) for key in DELAY_NAMES if key in fields]
    if times := [raw for raw in times if bytes(raw) not in (b"null", b'""')]:
        fields["delay"] = times[-1]
    others = [fields.pop(key) for key in TEXT_KEYS if key in fields]
    texts = [raw for raw in others if bytes(raw).startswith(b'"')]
    if texts and bytes(fields.get("message", b"null")) in (b"null", b'""'):
        fields["message"] = texts[0]
    if (actions := bytes(fields.get("actions", b""))).startswith(b"["):
        # As a text, for `parse_actions`. An empty list leaves room for the header.
        fields["actions"] = msgspec.Raw(msgspec.json.encode("" if actions == b"[]" else actions.decode()))
    return msgspec.json.encode(fields)


async def read_form(body: bytes, content_type: str, notes: list[str]) -> dict[str, str]:
    """Return the fields of a form, as `curl -F message=hi` sends it. Raises Problem."""
    form = Form(in_pieces(body), content_type, FORM_FIELDS_MAX)
    pairs: list[tuple[str, str]] = []
    while part := await form.next_part():
        field = FIELD_BY_NAME.get(part.field.lower())
        if part.filename and field != "message":
            detail = "the form has a file; send the file as the whole body, as with curl -T FILE"
            raise Problem("bad-request", detail, ntfy=40014)
        if field is None:
            detail = (
                f"the form field {part.field[:40]!r} is unknown; use message, title, priority, tags and so on"
            )
            raise Problem("bad-request", detail)
        data = bytearray()
        while piece := await form.read():
            data += piece
        pairs.append((field, decode(bytes(data), charset_of(part.type), notes=notes)))
    return merged(pairs)
