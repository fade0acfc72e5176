"""Recognise the legacy video site's login, whose path looks like the ntfy topic `user`."""

import json
import re
from typing import Final

from api.errors import Problem
from validator import RAW_BYTES_MAX

_FIELDS: Final = {"user_name", "pwd"}
_KEY: Final = re.compile(r"""[{,]\s*["']?(user_name|pwd)["']?\s*:""", re.IGNORECASE)


def is_old_login(body: bytes) -> bool:
    return _keys(body[:RAW_BYTES_MAX]) >= _FIELDS


def refuse_old_login(topic: str, body: bytes) -> None:
    """Raise Problem if posting `body` to `topic` would publish that site's password. It quotes no value."""
    if topic == "user" and is_old_login(body):
        raise Problem(
            "bad-request",
            "a body with user_name and pwd is the login of the old video site, and nothing was stored;"
            " to log in, send it with POST to /user/NAME",
        )


def _keys(body: bytes) -> set[str]:
    """Return the keys of a JSON object in lower case: the site's decoder, Go's, ignored their case."""
    text = body.decode(json.detect_encoding(body), "replace").lstrip()
    if not text.startswith("{"):
        return set()
    try:
        keys = json.loads(text, strict=False)
    except ValueError, RecursionError:  # a quote in the password, or quotes that a shell has removed
        keys = _KEY.findall(text)
    return {key.lower() for key in keys}
