"""`Range` and `If-Range` (RFC 9110 section 14)."""

import re

from api.errors import Problem

_RANGE = re.compile(r"bytes=[ \t,]*([0-9]{0,99})-([0-9]{0,99})[ \t,]*", re.IGNORECASE)


def requested_range(header: str | None, if_range: str | None, etag: str, size: int) -> range | None:
    """Return the requested offsets, or None for the whole file. Raises Problem if unsatisfiable.

    Multiple ranges, other units and invalid ranges are ignored, as the RFC allows.
    """
    found = _RANGE.fullmatch(header or "")
    if found is None or if_range not in (None, etag):
        return None
    first, last = (int(digits) if digits else None for digits in found.groups())
    if first is None:
        if last is None or (last and not size):  # no `Content-Range` can describe the end of an empty file
            return None
        wanted = range(max(size - last, 0), size)
    elif last is not None and last < first:
        return None
    else:
        wanted = range(first, size if last is None else min(last + 1, size))
    if not wanted:
        detail = f"the range contains no byte of the file, which has {size} bytes"
        raise Problem("bad-range", detail, {"content-range": f"bytes */{size}"})
    return wanted
