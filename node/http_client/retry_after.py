"""Reads the header `Retry-After`."""

import http.client
from datetime import UTC
from email.utils import parsedate_to_datetime


def asked_pause_s(response: http.client.HTTPResponse, wall_ms: int = 0) -> float:
    """Return the seconds that `Retry-After` asks for, as a number or a date: at most an hour, else 0.

    A date counts from the response's `Date`, because the server's clock may differ, or else from `wall_ms`.
    """
    text = response.headers.get("retry-after", "").strip()
    if text.replace(".", "", 1).isdecimal():
        return min(float(text), 3600.0)
    until_s, now_s = _date_s(text), _date_s(response.headers.get("date", "")) or wall_ms / 1000
    return min(max(until_s - now_s, 0.0), 3600.0) if now_s else 0.0


def _date_s(text: str) -> float:
    """Return an HTTP date in Unix seconds, or 0 if it is none."""
    try:
        date = parsedate_to_datetime(text)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return 0.0
