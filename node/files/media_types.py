"""Guess the media type of a file from its name. Nodes and the Python client do this in the same way."""

import mimetypes
from pathlib import PurePosixPath

_MORE_TYPES = {
    ".webp": "image/webp",
    ".mkv": "video/x-matroska",
    ".m4v": "video/mp4",
    ".m4a": "audio/mp4",
    ".ogg": "audio/ogg",
    ".flac": "audio/flac",
    ".log": "text/plain",
}
"""Types that Python 3.11 does not know."""


def type_by_name(name: str) -> str:
    """Return the media type for a name, such as `image/png` for `cat.png`."""
    suffix = PurePosixPath(name).suffix.lower()
    return _MORE_TYPES.get(suffix) or mimetypes.types_map.get(suffix, "application/octet-stream").lower()
