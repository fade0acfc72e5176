"""Parse request bodies and parameters. Invalid input always gives a clear error, never another exception."""

import time

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import Problem
from api.http.params import (
    parse_json,
    parse_limit,
    parse_lines,
    parse_text,
    parse_wait_s,
)


class Shape(msgspec.Struct):
    """The type that these tests parse."""

    raw: str
    count: int = 0


SHAPE = msgspec.json.Decoder(Shape)


def refused(body: bytes) -> str:
    with pytest.raises(Problem) as caught:
        parse_json(body, SHAPE)
    assert caught.value.code == "bad-json"
    return caught.value.detail


GOOD = b'{"raw":"x"}'
LINES = st.lists(
    st.sampled_from(
        [
            *(
                GOOD,
                GOOD,
                GOOD,
                b'{"raw":"{}","count":2}',
                b'{"raw":"x","y":' + b"[" * 100_000 + b"}",
            ),
            *(GOOD + GOOD, GOOD + b" " + GOOD, b" " + GOOD, GOOD + b"\r", b'{"raw":1}', b"{}", b"\xff", b"x"),
            # These values span two lines, although each line starts and ends like a complete value.
            *(
                b'{"raw":"x","y":{}',
                b'{"raw":"a}',
                b'{"}',
                b'{"raw":',
                b'"b"}',
                b'{"y":[[1',
                b'{"z":2}]],"raw":"c"}',
            ),
        ]
    ),
    max_size=5,
)


@pytest.mark.heavy
@given(lines=LINES)
def test_lines_are_judged_as_each_by_itself(lines: list[bytes]) -> None:
    """Many lines are parsed in one call.

    The result is the same as for each line alone, even if a value spans two lines or a line has two values.
    """

    def alone(line: bytes) -> Shape | str:
        try:
            return parse_json(line, SHAPE)
        except Problem as problem:
            return problem.detail

    together = [p.detail if isinstance(p, Problem) else p for p in parse_lines(lines, SHAPE)]
    assert together == [alone(line) for line in lines]


@pytest.mark.parametrize("bracket", [b"[", b'{"a":', b'[{"a":'])
def test_deeply_nested_json_is_refused_at_once(bracket: bytes) -> None:
    """The JSON parser msgspec stops before it runs out of stack, even in an unknown field."""
    body = b'{"raw":"x","y":' + bracket * (8 * 1024 * 1024 // len(bracket))
    start = time.thread_time()
    assert "nested too deeply" in refused(body)
    assert time.thread_time() - start < 0.1


@pytest.mark.heavy
@pytest.mark.parametrize("item", [b"[]", b"{}", b'""', b"[" * 99 + b"]" * 99])
def test_unknown_fields_may_hold_any_number_of_items(item: bytes) -> None:
    """Unknown fields are skipped, which takes less than 0.1 s for 8 MiB on a quiet machine."""
    items = b",".join([item] * (8 * 1024 * 1024 // (len(item) + 1)))
    assert parse_json(b'{"raw":"x","y":[' + items + b"]}", SHAPE).raw == "x"


@given(st.binary(max_size=60) | st.text('[]{}":,\\0truex', max_size=60).map(str.encode))
def test_no_bytes_raise_anything_but_a_problem(body: bytes) -> None:
    """Any request body gives either a value or a short error message."""
    problem: Problem | None = None
    try:
        parse_json(body, SHAPE)
    except Problem as caught:
        problem = caught
    assert problem is None or (problem.code == "bad-json" and len(problem.detail) < 200)


@pytest.mark.parametrize(
    "body",
    [
        *(
            b"",
            b" ",
            b"null",
            b"1",
            b'"x"',
            b"[]",
            b"true",
            b"nonsense",
            b"{",
            b'{"raw":"x"',
            b'{"raw":"x"}}',
            b"{}",
        ),
        *(b'{"raw":1}', b'{"raw":null}', b'{"raw":["x"]}', b'{"raw":{}}', b'{"raw":true}', b"{'raw':'x'}"),
        *(b'{"raw":"x","count":"1"}', b'{"raw":"x","count":1.5}', b'{"raw":"x","count":1e999}'),
        *(
            b'{"raw":"x","count":NaN}',
            b'{"raw":"x","count":Infinity}',
            b'{"raw":"x","count":' + b"9" * 900_000 + b"}",
        ),
        *(
            b'{"raw":"\x81"}',
            b'{"raw":"\xed\xa0\x80"}',
            b'\xff\xfe{\x00"\x00',
        ),
        *(
            b'{"raw":"x\n"}',
            b'{"raw":"\\x41"}',
            b'{"raw":"x",}',
            b'{"raw":"x"} x',
        ),
        '{"raw":"x"}'.encode("utf-32-le"),
    ],
    ids=lambda body: repr(body[:30]),
)
def test_what_is_no_json_or_of_another_type_is_refused(body: bytes) -> None:
    """Types are strict: a number is not accepted as text."""
    assert len(refused(body)) < 200


def test_a_refusal_says_where_and_never_quotes_the_payload() -> None:
    """The error for a wrong field names it but contains nothing from the request, so it can be logged."""
    assert "$.raw" in refused(b'{"raw":1,"secret":"hunter2"}')
    for body in (b'{"raw":"hunter2"', b'hunter2{"raw":"x"}', b'{"raw":"hunter2","count":"hunter2"}'):
        assert "hunter2" not in refused(body)


def test_fields_nobody_asked_for_and_repeated_ones_do_no_harm() -> None:
    """Unknown fields are ignored, and the last of several equal fields counts.

    A record with 80,000 fields is still parsed quickly.
    """
    assert parse_json(b'{"raw":"a","raw":"b","more":[1,{}]}', SHAPE).raw == "b"
    many = ",".join(f'"k{i}":{i}' for i in range(80_000))
    start = time.thread_time()
    assert parse_json(f'{{{many},"raw":"x"}}'.encode(), SHAPE).raw == "x"
    assert time.thread_time() - start < 0.1


def test_a_text_body_is_text_and_not_empty() -> None:
    """A plain text body must be in a known encoding. Line ends are kept."""
    assert parse_text("é\r\n\x00".encode()) == "é\r\n\x00"
    for body, code in ((b"", "empty-field"), (b"ok\x81", "bad-request"), (b"\xed\xa0\x80", "bad-request")):
        with pytest.raises(Problem) as caught:
            parse_text(body)
        assert caught.value.code == code
    with pytest.raises(Problem, match="byte 2"):
        parse_text(b"ok\x81")


@pytest.mark.parametrize(("text", "limit"), [(None, 100), ("1", 1), ("1000", 1000), ("007", 7)])
def test_a_limit_is_a_number_within_its_bounds(text: str | None, limit: int) -> None:
    """The smallest and the largest allowed `limit` are accepted. Without one, the default is used."""
    assert parse_limit(text, 100, 1000) == limit


@pytest.mark.parametrize(
    "text", ["", "0", "1001", "-1", "+1", "1.0", "1e2", "abc", " 1", "\u0661", "9" * 5000]
)
def test_any_other_limit_is_refused_with_the_bounds(text: str) -> None:
    """A wrong `limit` is an error that names the allowed range."""
    with pytest.raises(Problem, match="1 to 1000") as caught:
        parse_limit(text, 100, 1000)
    assert caught.value.code == "bad-request"
    assert len(caught.value.detail) < 200


@pytest.mark.parametrize(
    ("text", "wait_s"),
    [("0", 0), ("0s", 0), ("250ms", 0.25), ("1.5s", 1.5), ("30", 30), ("0.5m", 30), ("1m", 60), ("60s", 60)],
)
def test_a_client_may_wait_for_up_to_a_minute(text: str, wait_s: float) -> None:
    """A waiting time may be up to 60 seconds. A number without a unit is in seconds."""
    assert parse_wait_s("wait", text) == wait_s


@pytest.mark.parametrize("text", ["", "61s", "60001ms", "2m", "-1s", "s", "now", "\u0661s"])
def test_any_other_wait_is_refused(text: str) -> None:
    """A wrong waiting time is an error that names the parameter and the allowed values."""
    with pytest.raises(
        Problem, match=r"timeout=.* is not valid; write a duration up to 60s, such as 500ms or 2s"
    ):
        parse_wait_s("timeout", text)
