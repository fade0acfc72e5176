"""Test the WebSocket protocol (RFC 6455) frame by frame, with an application that sends messages back.

It runs on the same server as a node. kosoku runs the cases of the Autobahn suite against it: all 301 that are
not about compression, of which 10 pass as "non-strict" and 3 as "informational".
"""

import os
import subprocess
from pathlib import Path

import pytest
import trio

from api.http.limits import HttpLimits
from tests.api.rawhttp import HANDSHAKE, frame, running
from tests.api.small_apps import PlainApp
from tests.foreign import need

LIMITS = HttpLimits(websocket_message_bytes_max=70_000, linger_timeout_s=0.2)


def reply(payload: bytes, opcode: int = 1) -> bytes:
    """Return a frame as the server sends it."""
    size = len(payload)
    if size < 126:
        return bytes((0x80 | opcode, size)) + payload
    if size < 65_536:
        return bytes((0x80 | opcode, 126)) + size.to_bytes(2, "big") + payload
    return bytes((0x80 | opcode, 127)) + size.to_bytes(8, "big") + payload


def large(payload: bytes, opcode: int = 2) -> bytes:
    """Return a client's frame whose length is written in eight bytes."""
    return bytes((0x80 | opcode, 0xFF)) + len(payload).to_bytes(8, "big") + bytes(4) + payload


def close(code: int, reason: bytes = b"") -> bytes:
    """Return a client's close frame."""
    return frame(code.to_bytes(2, "big") + reason, 8)


def flagged(bits: int) -> bytes:
    """Return a text frame in which these reserved bits are set."""
    made = bytearray(frame(b"x"))
    made[0] |= bits
    return bytes(made)


PART = {"fin": False}
SNOWMAN = "☃".encode()

ANSWERED = {
    "empty text": (frame(b""), reply(b"")),
    "empty binary": (frame(b"", 2), reply(b"", 2)),
    "text of 125": (frame(b"x" * 125), reply(b"x" * 125)),
    "text of 126": (frame(b"x" * 126), reply(b"x" * 126)),
    "binary of 65535": (frame(b"\xff" * 65_535, 2), reply(b"\xff" * 65_535, 2)),
    "binary of 65536": (large(b"\xff" * 65_536), reply(b"\xff" * 65_536, 2)),
    "a mask": (b"\x81\x82\x01\x02\x03\x04" + bytes((ord("h") ^ 1, ord("i") ^ 2)), reply(b"hi")),
    "ping": (frame(b"", 9), reply(b"", 10)),
    "ping of 125": (frame(b"\xff" * 125, 9), reply(b"\xff" * 125, 10)),
    "ten pings": (
        b"".join(frame(b"%d" % i, 9) for i in range(10)),
        b"".join(reply(b"%d" % i, 10) for i in range(10)),
    ),
    "pong nobody asked for": (frame(b"x", 10) + frame(b"y"), reply(b"y")),
    "three parts": (frame(b"a", **PART) + frame(b"b", 0, **PART) + frame(b"c", 0), reply(b"abc")),
    "empty parts": (frame(b"", **PART) + frame(b"", 0, **PART) + frame(b"", 0), reply(b"")),
    "ping between parts": (
        frame(b"a", **PART) + frame(b"p", 9) + frame(b"b", 0),
        reply(b"p", 10) + reply(b"ab"),
    ),
    "a character in two parts": (frame(SNOWMAN[:1], **PART) + frame(SNOWMAN[1:], 0), reply(SNOWMAN)),
    "utf-8 of every length": (frame("$¢€𐍈\U0010ffff".encode()), reply("$¢€𐍈\U0010ffff".encode())),
}

CLOSED = {
    "close without a code": (frame(b"", 8), reply(b"", 8)),
    **{
        f"close {code}": (close(code, b"bye"), reply(code.to_bytes(2, "big") + b"bye", 8))
        for code in (1000, 1001, 1002, 1003, 1007, 1011, 3000, 3999, 4000, 4999)
    },
    "data behind a close": (close(1000) + frame(b"late"), reply(b"\x03\xe8", 8)),
    "reason of 123": (close(1000, b"x" * 123), reply(b"\x03\xe8" + b"x" * 123, 8)),
}

BROKEN = {
    "unmasked": (b"\x81\x01x", 1002),
    "reserved bit 1": (flagged(0x40), 1002),
    "reserved bit 2": (flagged(0x20), 1002),
    "reserved bit 3": (flagged(0x10), 1002),
    **{f"opcode {opcode}": (frame(b"", opcode), 1002) for opcode in (3, 7, 11, 15)},
    "ping in parts": (frame(b"", 9, fin=False), 1002),
    "ping of 126": (frame(b"x" * 126, 9), 1002),
    "close of 126": (frame(b"\x03\xe8" + b"x" * 124, 8), 1002),
    "close of one byte": (frame(b"\x03", 8), 1002),
    **{f"close {code}": (close(code), 1002) for code in (0, 999, 1004, 1005, 1006, 1016, 2999, 5000, 65535)},
    "end without a begin": (frame(b"x", 0), 1002),
    "begin without an end": (frame(b"x", **PART) + frame(b"y"), 1002),
    "text that is no utf-8": (frame(b"\xff"), 1007),
    "text cut in a character": (frame(SNOWMAN[:2]), 1007),
    "a surrogate": (frame(b"\xed\xa0\x80"), 1007),
    "overlong": (frame(b"\xc0\xaf"), 1007),
    "no utf-8 in the second part": (frame(b"ok", **PART) + frame(b"\xff", 0), 1007),
    "reason that is no utf-8": (close(1000, b"\xff"), 1007),
    "too large": (large(bytes(70_001)), 1009),
    "too large in parts": (frame(bytes(60_000), 2, fin=False) + frame(bytes(10_001), 0), 1009),
}


async def said(data: bytes, pieces: bool) -> tuple[bytes, bool]:
    """Send the data and then a last message.

    Return what the server sent before the echo of the last message, and whether that echo came.
    """
    async with running(PlainApp(), LIMITS) as server:
        client = await server.client()
        await client.say(HANDSHAKE)
        await client.until(b"\r\n\r\n")
        for piece in [data[i : i + 1] for i in range(len(data))] if pieces else [data]:
            await client.say(piece)
        await client.say(frame(b"the end"))
        end = reply(b"the end")
        while end not in client.buffer and await client.more():
            pass
        got = bytes(client.buffer)
        assert await server.answers()
        return got.removesuffix(end), got.endswith(end)


@pytest.mark.parametrize("name", ANSWERED)
async def test_what_is_allowed_is_answered(name: str) -> None:
    """After a valid WebSocket frame, the connection stays open, even if the bytes arrive one by one."""
    data, answer = ANSWERED[name]
    assert await said(data, pieces=False) == (answer, True)
    if len(data) < 100:
        assert await said(data, pieces=True) == (answer, True)


@pytest.mark.parametrize("name", CLOSED)
async def test_a_close_is_answered_with_the_same(name: str) -> None:
    """The server answers with the same close frame and ignores everything after it."""
    data, answer = CLOSED[name]
    assert await said(data, pieces=False) == (answer, False)


@pytest.mark.parametrize("name", BROKEN)
async def test_what_is_not_allowed_is_told_with_the_right_code(name: str) -> None:
    """An invalid WebSocket frame ends its connection with the right error code. Others are not affected."""
    data, code = BROKEN[name]
    got, open_ = await said(data, pieces=False)
    assert (got[0], got[2:4], open_) == (0x88, code.to_bytes(2, "big"), False)


@pytest.mark.heavy
async def test_the_cases_of_the_autobahn_suite_pass(tmp_path: Path) -> None:
    """Cases about compression are left out, because the server never uses it.

    Cases with messages of up to 16 MiB run only in the long form of the tests.
    """
    need("kosoku")
    limits = HttpLimits(websocket_message_bytes_max=32 * 1024 * 1024)
    left_out = ["12.*", "13.*"] if os.environ.get("DAYFLY_TEST_LONG") else ["9.*", "12.*", "13.*"]
    options = ["-p", "2", "-o", str(tmp_path), *(word for case in left_out for word in ("-x", case))]
    async with running(PlainApp(), limits) as server:
        ran = await trio.run_process(
            ["kosoku", *options, f"127.0.0.1:{server.port}/ws"],
            capture_stdout=True,
            stderr=subprocess.STDOUT,
            check=False,
        )
        assert ran.returncode == 0, ran.stdout[-5000:].decode()
        assert await server.answers()
