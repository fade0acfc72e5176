"""Read what a service says about a refusal, and turn it into one short line without secrets.

A service may quote the URL or its token, also encoded or in pieces. So every word that shares four characters
or more with a word of the URL, as a part or as a whole, is masked. Apprise's process imports this module.
"""

import json
import re
from base64 import b64encode
from typing import Final
from urllib.parse import unquote

from node.inputs.names import UNSAFE
from node.inputs.output import readable, shorten

# How much of a response is read.
BODY_BYTES_MAX: Final = 4_096
REASON_CHARS_MAX: Final = 120

_MASK: Final = "..."
_PART_CHARS_MIN: Final = 4

# Where services put their reason in JSON, the most telling first.
_FIELDS: Final = (
    "errorDescription",
    "error_description",
    "description",
    "errors",
    "error",
    "message",
    "detail",
)

_WORD: Final = re.compile(r"[^\W_]+")
_URL: Final = re.compile(r"\b[a-z][a-z+]{0,31}://\S+", re.IGNORECASE)
# A token that is not in the URL, such as that of a session, or a login in Base64.
_TOKEN: Final = re.compile(r"(?<![A-Za-z0-9+/])(?=[A-Za-z+/]*\d)[A-Za-z0-9+/]{20,}=*")

# Mail providers report a quota or a rate with 5xx too, often with the codes of a refused text: Google with
# 5.7.1, and Microsoft with 5.2.0. So the words count too, unless they are part of a quoted host or link.
# 5.2.2 is a full mailbox, 5.4.5 is Google's daily limit, and 5.4.6 is Zoho's rate limit.
_MAIL_LIMIT: Final = re.compile(
    r"(?<!\S)(5\.2\.2|5\.4\.[56]|quota|rate(-?limit\w*)?|throttl\w+|daily|hourly|send(ing)? limits?"
    r"|per (\d+ )?(minute|hour|day)s?|too many (messages|e?mails|requests))\b(?![.-]\w)|QuotaExceeded",
    re.IGNORECASE,
)


def refuses_mail_text(code: int, reply: str) -> bool:
    """Return whether a mail server's reply to the end of `DATA` means that it will never take this text."""
    return code >= 500 and not _MAIL_LIMIT.search(reply)


def reason_in(body: bytes, url: str) -> str:
    """Return the masked reason in the body of a response, or "" if it has none, or is a web page."""
    text = body[:BODY_BYTES_MAX].decode(errors="replace").strip()
    if text.startswith("<"):
        return ""
    if text.startswith(("{", "[")):
        try:
            text = _text_in(json.loads(text))
        except ValueError, RecursionError:
            return ""
    return masked(text, url)


def masked(text: str, url: str) -> str:
    """Return the start of a text as one line, without control characters, URLs, or any word of `url`."""
    text = " ".join(unquote(text[:BODY_BYTES_MAX]).split())
    text = readable(text.encode(errors="replace"), "utf-8")
    text = UNSAFE.sub("", text).replace("\N{MIDDLE DOT}", "")  # which `readable` puts for them
    text = _TOKEN.sub(_MASK, _URL.sub(_MASK, text))
    secrets = _words_of(url)

    def shown(match: re.Match[str]) -> str:
        word = match[0].lower()
        if any(_overlaps(word, secret) for secret in secrets):
            return _MASK
        return match[0]

    text = re.sub(r"\.{3}(?:[^\w ]*_*\.{3})+", _MASK, _WORD.sub(shown, text))
    return shorten(text, REASON_CHARS_MAX)


def _text_in(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, list):
        return "; ".join(filter(None, map(_text_in, value)))
    if isinstance(value, dict):
        for field in _FIELDS:
            if text := _text_in(value.get(field)):
                return text
    return ""


def _words_of(url: str) -> set[str]:
    """Return the words of the URL that may be secret, in lower case, with those of its login in Base64."""
    rest = url.partition("://")[2]
    values = re.sub(r"[?&]\w+=", " ", rest)  # the names of parameters are no secret
    login = unquote(rest.partition("/")[0].rpartition("@")[0])
    encoded = b64encode(login.encode(errors="replace")).decode()
    return set(_WORD.findall(f"{values} {unquote(values)} {encoded}".lower()))


def _overlaps(word: str, secret: str) -> bool:
    shorter, longer = sorted((word, secret), key=len)
    return word == secret or (len(shorter) >= _PART_CHARS_MIN and shorter in longer)
