"""Refuse a request for one of the core's two routes whose misspelled path would make it an ntfy message."""

import msgspec

from api.access.topics import core_path_like, wrong_path
from node.inputs.json_text import decode_json

_OBJECT = msgspec.json.Decoder(dict[str, msgspec.Raw])


def refuse_near_miss(last_segment: str, body: bytes) -> None:
    """Raise Problem if both the end of the path and the body are those of a core route."""
    path = core_path_like(last_segment)
    if path == "/postNewData" and "raw" in (_field_names(body) or ()):
        raise wrong_path(path)
    if path == "/listAllRecentData" and _field_names(body.strip() or b"{}") == []:
        raise wrong_path(path)


def _field_names(body: bytes) -> list[str] | None:
    """Return the names of a JSON object in lower case, or None for any other body."""
    try:
        return [name.lower() for name in decode_json(body, _OBJECT)]
    except (ValueError, RecursionError):
        return None
