"""The parser for the commands of Redis clients, and the patterns of their subscriptions."""

from random import Random

import pytest

from api.apps.redis.channels import matches
from api.apps.redis.resp import COMMAND_BYTES_MAX, CommandReader, RespError, Words, array
from tests.mutations import mutate

SAMPLES = [
    array(["PUBLISH", "a", "x\r\n$1\r\n"]),
    array(["HELLO", "3", "AUTH", "default", ""]),
    b"PING a\r\n",
]


def read(*pieces: bytes) -> list[Words | str]:
    reader, found = CommandReader(), list[Words | str]()
    try:
        for piece in pieces:
            reader.feed(piece)
            found.extend(iter(reader.next_command, None))
    except RespError as error:
        found.append(str(error))
    return found


def test_commands_may_arrive_byte_by_byte() -> None:
    found = read(*(bytes([byte]) for byte in b"".join(SAMPLES)))
    assert found == [
        [b"PUBLISH", b"a", b"x\r\n$1\r\n"],
        [b"HELLO", b"3", b"AUTH", b"default", b""],
        [b"PING", b"a"],
    ]


@pytest.mark.parametrize(
    "data",
    [
        b"*99999\r\n",
        b"*1\r\n$999999999\r\n",
        b"*-1\r\n",
        b"*1\r\n*1\r\n",
        b"POST / HTTP/1.1\r\n",
        b"x" * 65536,
        b"x " * 16_386 + b"\n",
        b'ECHO "open\n',
        b"ECHO it's\n",
        b'ECHO "a"b\n',
        b"ECHO 'a\\'\n",
    ],
    ids=lambda data: repr(data[:20]),
)
def test_nonsense_is_refused_before_more_arrives(data: bytes) -> None:
    """Each length is checked before its bytes are read."""
    assert [type(each) for each in read(data)] == [str]


@pytest.mark.heavy
@pytest.mark.parametrize("count", [1_000, pytest.param(50_000, marks=pytest.mark.heavy)])
def test_damaged_input_gives_the_same_result_wherever_it_is_split(count: int) -> None:
    rng = Random(count)
    for _ in range(count):
        data = mutate(rng, SAMPLES)
        place = rng.randrange(len(data) + 1)
        assert read(data) == read(data[:place], data[place:])


def test_a_publish_is_read_alike_whole_and_split_at_any_byte(monkeypatch) -> None:
    """The reference is the parser without its shortcut. Channels and payloads look like protocol."""
    rng = Random(1)
    parts = [b"", b"a", b"\r", b"\n", b"\r\n", b"$1\r\n", b"\xff", array(["PUBLISH", "a", "b"])]

    def publish() -> bytes:
        channel, payload = (b"".join(rng.choices(parts, k=rng.randrange(3))) for _ in range(2))
        return array([rng.choice(["PUBLISH", "publish", "PUBLISh", "PUBLISHX"]), channel, payload])

    streams = [publish() + rng.choice(SAMPLES) + publish() for _ in range(40)]
    streams += [mutate(rng, [publish() + publish()])[:200] for _ in range(200)]
    streams += [
        b"*3\r\n$7\r\nPUBLISH\r\n$%d\r\nab\r\n$%d\r\ncd\r\n" % (m, n) for m in range(4) for n in range(4)
    ]
    with monkeypatch.context() as patch:
        patch.setattr(CommandReader, "_whole_publish", lambda self: None)
        expected = [read(data) for data in streams]
    for data, found in zip(streams, expected, strict=True):
        assert all(read(data[:place], data[place:]) == found for place in range(len(data))), data


def test_a_publish_that_arrives_whole_has_the_same_limit() -> None:
    words = [b"PUBLISH", b"a", b"x" * (COMMAND_BYTES_MAX - 8)]
    assert read(array(words)) == [words]
    assert read(array([*words[:2], words[2] + b"x"]))[0].startswith("too-large")


@pytest.mark.parametrize(
    ("pattern", "fits", "other"),
    [
        (b"alerts.*.door", b"alerts.a/b.door", b"alertsXa.door"),
        (b"h?llo", b"hello", b"hllo"),
        (b"h[^e]llo", b"hallo", b"hello"),
        (b"h[a-b]llo", b"hbllo", b"hello"),
        (b"h[!a]llo", b"hallo", b"hbllo"),
        (b"h[!a]llo", b"h!llo", b"hello"),
        (b"h[z-a]llo", b"hello", b"hEllo"),
        (rb"[a\]]", b"]", b"a]"),
        (rb"[a\-c]", b"-", b"b"),
        (b"[a-]", b"^", b"-"),
        (b"a[bc", b"ac", b"a[bc"),
        (b"[^]", b"x", b"xx"),
        (b"a\\", b"a\\", b"a"),
        (rb"a\*", b"a*", b"ab"),
        (b"*a" * 30 + b"b", b"a" * 60 + b"b", b"a" * 60),
    ],
)
def test_patterns(pattern: bytes, fits: bytes, other: bytes) -> None:
    assert (matches(pattern, fits), matches(pattern, other)) == (True, False)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b'PUBLISH a "hello world"', [b"PUBLISH", b"a", b"hello world"]),
        (b"""  '{"a": 1}'\t"" x"y z" """, [b'{"a": 1}', b"", b"xy z"]),
        (rb'"\"\n\xc3\xbc\\\q\xz"', ['"\nü\\qxz'.encode()]),
        (rb"'it\'s D:\new' D:\new", [rb"it's D:\new", rb"D:\new"]),
        (b'ECHO "GET / HTTP/1.1 failed"', [b"ECHO", b"GET / HTTP/1.1 failed"]),
        ("voilà".encode() + b" " + b"x" * 60_000, ["voilà".encode(), b"x" * 60_000]),
    ],
    ids=lambda data: repr(data)[:20],
)
def test_a_typed_line_is_split_as_by_redis(line: bytes, words: Words) -> None:
    assert read(line + b"\r\n") == [words]


def test_every_pattern_is_valid() -> None:
    rng = Random(0)
    for _ in range(1_000):
        matches(bytes(rng.choices(b"[]^!-\\*?az&~|\n\xff", k=8)), b"a")
