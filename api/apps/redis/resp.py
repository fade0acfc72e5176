"""RESP2 and RESP3: parse commands, encode replies."""

import re
from array import array as packed
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from api.apps.redis.channels import CHANNELS_MAX
from api.apps.redis.messages import BINARY_BYTES_MAX
from validator import RAW_BYTES_MAX

# Name and arguments together; enough for the largest record.
COMMAND_BYTES_MAX: Final = RAW_BYTES_MAX + 4096

# High, because a client that reconnects subscribes to all its channels in one command.
COMMAND_WORDS_MAX: Final = 1 + CHANNELS_MAX

RESP_LINE_BYTES_MAX: Final = 64 * 1024  # as in Redis

OK: Final = b"+OK\r\n"

Words = list[bytes]
Value = bytes | str | int

_LENGTH = re.compile(rb"[*$]([0-9]{1,9})")
# A `PUBLISH` up to its payload. The groups are its name, the channel's length, the channel, and the
# payload's length.
_PUBLISH = re.compile(
    rb"\*3\r\n\$7\r\n((?i:PUBLISH))\r\n\$([0-9]{1,3})\r\n([^\r]{0,999})\r\n\$([0-9]{1,9})\r\n"
)
_HTTP_REQUEST = re.compile(rb"\S+ \S+ HTTP/\S*")
# A quote may open within a word, and must close at its end.
_WORD = re.compile(rb"""([^\s"']*+)(?:"((?>\\.|[^"\\])*+)"|'((?>\\'|[^'])*+)')?(?:\s+|\Z)""")
_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))")
_CONTROLS = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}
_TOO_LARGE = (
    f"too-large a command has at most {COMMAND_WORDS_MAX} values and {RAW_BYTES_MAX} bytes,"
    f" and a binary message at most {BINARY_BYTES_MAX} bytes"
)


class RespError(Exception):
    """A protocol error that ends the connection."""


class CommandReader:
    """An incremental parser. It refuses an oversized command by its declared length, before the data."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        # The words of an incomplete command, joined. As objects, short words would take many times the memory
        # that `held_bytes` reports.
        self._words = bytearray()
        self._word_ends = packed("I", [0])
        self._words_left = 0  # words of the current command
        self._length: int | None = None  # of the next word

    @property
    def held_bytes(self) -> int:
        """Bytes received and not yet returned as a command."""
        return len(self._buffer) + len(self._words)

    def feed(self, data: bytes | bytearray) -> None:
        self._buffer += data

    def next_command(self) -> Words | None:
        """Return the next command, `[]` for an empty line, or None if incomplete. Raises RespError."""
        if not self._words_left:
            if words := self._whole_publish():
                return words
            line = self._line()
            if line is None or not line.startswith(b"*"):
                return None if line is None else _parse_inline(line)
            self._words_left = _length(line, b"*", COMMAND_WORDS_MAX)
        while self._words_left:
            if not self._read_word():
                return None
        joined = bytes(self._words)
        words = [joined[start:end] for start, end in pairwise(self._word_ends)]
        del self._words[:], self._word_ends[1:]
        return words

    def _whole_publish(self) -> Words | None:
        """Take a valid `PUBLISH` that has arrived whole. This is only a shortcut, which reports no errors."""
        if not (head := _PUBLISH.match(self._buffer)):
            return None
        name, channel_length, channel, payload_length = head.groups()
        end = head.end() + int(payload_length)
        is_whole = len(channel) == int(channel_length) and self._buffer.startswith(b"\r\n", end)
        if not is_whole or end > COMMAND_BYTES_MAX:
            return None
        payload = bytes(self._buffer[head.end() : end])
        del self._buffer[: end + 2]
        return [name, channel, payload]

    def _read_word(self) -> bool:
        if self._length is None:
            if (line := self._line()) is None:
                return False
            self._length = _length(line, b"$", COMMAND_BYTES_MAX - len(self._words))
        if len(self._buffer) < self._length + 2:
            return False
        if not self._buffer.startswith(b"\r\n", self._length):
            raise RespError("Protocol error: a value is longer than announced")
        self._words += self._buffer[: self._length]
        self._word_ends.append(len(self._words))
        del self._buffer[: self._length + 2]
        self._length, self._words_left = None, self._words_left - 1
        return True

    def _line(self) -> bytes | None:
        end = self._buffer.find(b"\n", 0, RESP_LINE_BYTES_MAX)
        if end < 0:
            if len(self._buffer) >= RESP_LINE_BYTES_MAX:
                raise RespError(f"Protocol error: a line has more than {RESP_LINE_BYTES_MAX} bytes")
            return None
        line = bytes(self._buffer[:end]).removesuffix(b"\r")
        del self._buffer[: end + 1]
        return line


def _length(line: bytes, mark: bytes, most: int) -> int:
    found = _LENGTH.fullmatch(line)
    if found is None or not line.startswith(mark):
        raise RespError(f"Protocol error: expected {mark.decode()} and a length")
    if int(found[1]) > most:
        raise RespError(_TOO_LARGE)
    return int(found[1])


def _parse_inline(line: bytes) -> Words:
    # Any web page can make a browser send a request to this port, with commands in its body.
    if _HTTP_REQUEST.fullmatch(line):
        raise RespError("this port speaks the protocol of Redis, not HTTP")
    words, offset, line = list[bytes](), 0, line.lstrip()
    while offset < len(line):
        if not (word := _WORD.match(line, offset)):
            raise RespError("Protocol error: unbalanced quotes in request")
        if len(words) == COMMAND_WORDS_MAX:
            raise RespError(_TOO_LARGE)
        bare, double, single = word.groups(b"")
        words.append(bare + _ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'"))
        offset = word.end()
    return words


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)]) if escape[1] else _CONTROLS.get(escape[2], escape[2])


def value(item: Value) -> bytes:
    """Encode a bulk string or an integer, for either protocol version."""
    if isinstance(item, int):
        return b":%d\r\n" % item
    data = item.encode() if isinstance(item, str) else item
    return b"$%d\r\n%b\r\n" % (len(data), data)


def array(items: Sequence[Value]) -> bytes:
    return b"*%d\r\n%b" % (len(items), b"".join(map(value, items)))


def push(items: Sequence[Value | None], protocol: int) -> bytes:
    """Encode a message or the confirmation of a subscription. RESP3 has its own frame and its own null."""
    mark, null = (b">", b"_\r\n") if protocol == 3 else (b"*", b"$-1\r\n")
    return b"%b%d\r\n%b" % (mark, len(items), b"".join([null if i is None else value(i) for i in items]))


def push_head(items: Sequence[Value], protocol: int) -> bytes:
    """Encode a message up to its last item, the payload. Append the `value` of that."""
    return push([*items, b""], protocol).removesuffix(value(b""))


def error(text: str, kind: str = "ERR") -> bytes:
    return f"-{kind} {' '.join(text.split())}\r\n".encode()
