"""JSON for readers that split at every Unicode line break, as Swift and Python's `str.splitlines` do."""

import msgspec

# JSON itself escapes all other line breaks.
UNICODE_BREAKS = "\x85\u2028\u2029"

_ESCAPES = [(char.encode(), b"\\u%04x" % ord(char)) for char in UNICODE_BREAKS]

_encode = msgspec.json.Encoder().encode


def escape_breaks(data: bytes) -> bytes:
    """Return equivalent JSON without `UNICODE_BREAKS`, which can only occur inside its strings."""
    if not data.isascii():
        for raw, escape in _ESCAPES:
            data = data.replace(raw, escape)
    return data


def encode_line(value: object) -> bytes:
    """Return one line of JSON, without its end."""
    return escape_breaks(_encode(value))
