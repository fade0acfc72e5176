"""How the client's arguments become paths, queries and texts."""

from collections.abc import Mapping
from typing import Literal
from urllib.parse import quote, urlencode

from node.inputs.text import NotText, decode

# The JSON of a text up to this size usually fits the node's fast path.
_SMALL_BYTES_MAX = 56 * 1024


def require_text(raw: object) -> None:
    """Raise TypeError for a value that has to be serialised first."""
    if not isinstance(raw, str | bytes | bytearray | memoryview):
        kind = type(raw).__name__
        raise TypeError(
            f"the text must be str or bytes, not {kind}; convert it first, such as with json.dumps"
        )


def is_small_utf8(body: object) -> bool:
    """Return whether `body` is a small text that means the same as a bare body and as a string in JSON."""
    return isinstance(body, bytes) and 0 < len(body) <= _SMALL_BYTES_MAX and is_read_unchanged(body)


def is_read_unchanged(body: bytes) -> bool:
    """Return whether a node stores a bare body with these very bytes."""
    try:
        return decode(body).encode() == body
    except NotText:
        return False


def decoded_text(raw: bytes, *, exact: bool) -> str:
    require_text(raw)
    try:
        return decode(bytes(raw), exact=exact)
    except NotText as error:  # callers catch the error of `bytes.decode`
        raise UnicodeDecodeError("utf-8", raw, 0, len(raw), f"the text {error}") from None


def record_path(id: str) -> str:
    return f"/v1/records/{quote(id, safe='')}"


def without_none(fields: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value is not None}


def with_query(path: str, query: Mapping[str, object]) -> str:
    """Leave out a value that is None, and repeat the parameter for the items of a list."""
    encoded = urlencode(without_none(query), doseq=True)
    return f"{path}?{encoded}" if encoded else path


def wait_query(wait: Literal["all"] | int | None, wait_s: float) -> dict[str, object]:
    return {} if wait is None else {"wait": wait, "timeout": f"{round(wait_s * 1000)}ms"}


def attribute_headers(fields: Mapping[str, str]) -> dict[str, str]:
    # A node expects UTF-8, but `http.client` encodes headers as Latin-1.
    return {f"dayfly-{name}": text.encode().decode("latin-1") for name, text in fields.items()}
