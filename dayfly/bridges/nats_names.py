"""Write topics as NATS subjects, and attributes as headers, so that every text stays text.

Each level of a topic becomes one token of the subject. Whatever has a meaning in NATS is percent-encoded.
"""

import re
import shlex
from collections.abc import Sequence
from datetime import datetime
from functools import lru_cache
from hashlib import sha256
from itertools import zip_longest
from urllib.parse import unquote

# NATS allows no empty token. No other level is encoded as a lone percent sign.
_EMPTY_LEVEL = "%"
_SPECIAL_IN_TOKEN = re.compile(r"[%.*>\s\x00-\x1f\x7f]")
# The server's API and the replies of clients begin like this: `$JS.API`, `_INBOX`.
_RESERVED_START = re.compile(r"^[$_]")
# Clients strip the ends of a value. The server finds its own headers by searching the whole block.
_SPECIAL_IN_HEADER = re.compile(r"[%\r\n]|^\s|\s$|(?<=Nats)-")


@lru_cache(maxsize=1024)
def subject_of(topic: str) -> str:
    return _RESERVED_START.sub(_percent, ".".join(map(_token, topic.split("/"))))


@lru_cache(maxsize=1024)
def topic_in(subject: str) -> str:
    """Return the topic of a subject. A slash in a token stays encoded, so that it adds no level."""
    levels = ["" if token == _EMPTY_LEVEL else unquote(token) for token in subject.split(".")]
    return "/".join(level.replace("/", "%2F") for level in levels)


def subjects_for(topic_filters: Sequence[str]) -> list[str]:
    """Return the wildcard subjects for MQTT filters. `a/#` needs two, because `a.>` does not match `a`."""
    subjects: list[str] = []
    for topic_filter in topic_filters:
        tokens = [{"+": "*", "#": ">"}.get(level, _token(level)) for level in topic_filter.split("/")]
        subject = _RESERVED_START.sub(_percent, ".".join(tokens))
        if subject.endswith(".>"):
            subjects.append(subject.removesuffix(".>"))
        subjects.append(subject)
    return subjects


def filter_for(subject: str) -> str:
    """Return the MQTT filter for a wildcard subject. Unlike `#`, the wildcard `>` needs a token."""
    return "/".join({"*": "+", ">": "+/#"}.get(token, topic_in(token)) for token in subject.split("."))


def meant_filter(typed: str) -> str:
    """Translate a filter that looks as if it were written for NATS. Return any other unchanged."""
    if "." in typed and "/" not in typed:
        return filter_for(typed)
    return "/".join(filter_for(level) if has_wildcard(level) else level for level in typed.split("/"))


def has_wildcard(typed: str) -> bool:
    """Return whether a filter has one of NATS's wildcards, which are ordinary characters there."""
    return any(token in ("*", ">") for token in re.split("[./]", typed))


def narrowed(topic_filters: Sequence[str], held: Sequence[str]) -> list[str]:
    """Return filters for the part of these filters that a stream's subjects take, or else for all of them."""
    filters: list[str] = []
    for topic_filter in topic_filters:
        wanted = subjects_for([topic_filter])
        if all(any(covers(each, subject) for each in held) for subject in wanted):
            filters.append(topic_filter)
        else:
            filters += [filter_for(each) for each in held if any(covers(subject, each) for subject in wanted)]
    return filters or [filter_for(each) for each in held]


def topic_options(topic_filters: Sequence[str]) -> str:
    return " ".join(f"--topic {shlex.quote(each)}" for each in topic_filters)


def covers(wide: str, narrow: str) -> bool:
    """Return whether the wildcard subject `wide` matches every subject that `narrow` matches."""
    for wanted, token in zip_longest(wide.split("."), narrow.split(".")):
        if wanted == ">":
            return token is not None
        if token in (None, ">") or wanted not in ("*", token):
            return False
    return True


def header_value(text: str) -> str:
    return _SPECIAL_IN_HEADER.sub(_percent, text)


def message_id(id: str, payload: bytes) -> str:
    """Return the `Nats-Msg-Id` of a record, which every bridge computes alike."""
    return sha256(id.encode() + b"\0" + payload).hexdigest()[:32]


def id_suffix(stream: str, sequence: int, stored: datetime) -> str:
    """Return the last 26 characters of the id for a stream's message. They sort as the stream does.

    A stream that is created again repeats its sequence numbers, but not their times.
    """
    stream_hash = sha256(stream.encode()).hexdigest()
    return f"{int(stored.timestamp() * 1000):011x}{sequence % 16**9:09x}{stream_hash[:6]}"


def _token(level: str) -> str:
    return _SPECIAL_IN_TOKEN.sub(_percent, level) or _EMPTY_LEVEL


def _percent(match: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in match[0].encode())
