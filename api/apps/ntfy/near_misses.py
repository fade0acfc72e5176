"""Refuse a request for one of the core's two routes whose misspelled path would make it an ntfy message."""

import re

import msgspec

from api.access.topics import core_path_like, wrong_path
from node.inputs.json_text import decode_json

_OBJECT = msgspec.json.Decoder(dict[str, msgspec.Raw])
_BEGINNING_OF_A_POST = re.compile(rb'\s*\{.*?"raw"\s*:', re.DOTALL | re.IGNORECASE)


def refuse_near_miss(last_segment: str, body: bytes, *, is_whole: bool) -> None:
    """Raise Problem if both the end of the path and the body are those of a core route."""
    path = core_path_like(last_segment)
    if path == "/postNewData" and _has_raw(body, is_whole):
        raise wrong_path(path)
    if path == "/listAllRecentData" and _field_names(body.strip() or b"{}") == []:
        raise wrong_path(path)


def _has_raw(body: bytes, is_whole: bool) -> bool:
    if is_whole:
        return "raw" in (_field_names(body) or ())
    # Only the beginning of a long body has been read, and that cannot be decoded.
    return _BEGINNING_OF_A_POST.match(body) is not None


def _field_names(body: bytes) -> list[str] | None:
    """Return the names of a JSON object in lower case, or None for any other body."""
    try:
        return [name.lower() for name in decode_json(body, _OBJECT)]
    except ValueError, RecursionError:
        return None
