"""Test the limits for sizes, characters and time stamps, each exactly at the limit and just beyond it."""

from random import Random

import pytest

from validator import (
    ACCEPT,
    FUTURE_MS_MAX,
    ID_BYTES_MAX,
    RAW_BYTES_MAX,
    Outcome,
    Record,
    SizeLimits,
    TimeWindow,
)
from validator.size_and_time import SIGNATURE_BYTES_MAX

T0 = 1_800_000_000_000
TTL_MS = 24 * 3600 * 1000


def sized(id: str = "a", raw: str = "hello", signature: str = "s") -> str:
    """Return the code with which the size check refuses a record, or "" if it accepts it."""
    return SizeLimits().check(Record.of(id, raw, signature, T0), T0).code


@pytest.mark.parametrize(("character", "size"), [("a", 1), ("é", 2), ("€", 3), ("🦋", 4)])
def test_an_id_is_measured_in_bytes_of_utf8(character: str, size: int) -> None:
    fits = character * (ID_BYTES_MAX // size)
    fits += "a" * (ID_BYTES_MAX - len(fits.encode()))
    assert len(fits.encode()) == ID_BYTES_MAX
    assert sized(id=fits) == ""
    assert sized(id=fits + "a") == "too-large"


def test_a_character_that_crosses_the_limit_is_too_much() -> None:
    """An id of 255 bytes plus a character of two bytes has 257 bytes."""
    assert sized(id="a" * 255 + "é") == "too-large"
    assert sized(id="a" * 254 + "é") == ""


@pytest.mark.parametrize("character", ["a", "é", "🦋"])
def test_a_raw_of_one_mebibyte_passes_and_one_byte_more_does_not(character: str) -> None:
    fits = character * (RAW_BYTES_MAX // len(character.encode()))
    assert len(fits.encode()) == RAW_BYTES_MAX
    assert sized(raw=fits) == ""
    assert sized(raw=fits[:-1]) == ""
    assert sized(raw=fits + "a") == "too-large"


def test_a_signature_has_a_limit_too() -> None:
    """Otherwise a client could hide a large text in the signature."""
    assert sized(signature="f" * SIGNATURE_BYTES_MAX) == ""
    assert sized(signature="f" * (SIGNATURE_BYTES_MAX + 1)) == "too-large"


@pytest.mark.parametrize("field", ["id", "signature"])
def test_an_empty_field_is_refused_by_its_name(field: str) -> None:
    texts = {"id": "a", "raw": "b", "signature": "c"} | {field: ""}
    record = Record.of(texts["id"], texts["raw"], texts["signature"], T0)
    verdict = SizeLimits().check(record, T0)
    assert (verdict.outcome, verdict.code) == (Outcome.REJECT, "empty-field")
    assert field in verdict.reason


@pytest.mark.parametrize("code_point", [*range(0x20), *range(0x7F, 0xA0)])
def test_no_control_character_passes_in_an_id(code_point: int) -> None:
    """Control characters (C0, DEL and C1) cannot be shown or logged safely."""
    assert sized(id=f"a{chr(code_point)}b") == "bad-id"
    assert sized(id=chr(code_point)) == "bad-id"
    assert sized(id=f"a{chr(code_point)}") == "bad-id"


@pytest.mark.parametrize("id", [" ", "~", "\xa0", "a/b", "..", "%00", "é", "🦋", "\u202e", "\u2028"])
def test_an_id_may_hold_any_other_character(id: str) -> None:
    """All other characters are allowed. The program that shows an id must do so safely."""
    assert sized(id=id) == ""


def test_a_raw_may_hold_any_character() -> None:
    """Only ids appear in logs and tables, so the raw text may hold any character."""
    assert sized(raw="\x00\r\n\x1b[0m\u2028") == ""


def test_the_quick_check_of_a_batch_agrees_with_the_full_one(monkeypatch) -> None:
    rng, limits = Random(0), SizeLimits(id_bytes_max=4, raw_bytes_max=8)
    ids = ["a"] * 20 + ["", "é", "a\t", "\x85", "ééé"]
    raws = ["b"] * 20 + ["", "", "🦋" * 2, "🦋" * 3, "é" * 4, "é" * 5]
    labels = ["", "ttl: 60\n", "title: ttl: 5\n"] * 6 + ["ttl: 5\n", "title: a\ntitle: b\n", "title: a"]
    batches = [
        [Record.of(rng.choice(ids), rng.choice(raws), "s", T0, rng.choice(labels)) for _ in range(3)]
        for _ in range(2_000)
    ]
    found = [limits.all_pass(batch, T0) for batch in batches]
    monkeypatch.setattr(SizeLimits, "_all_plain", lambda self, records: False)
    assert found == [all(limits.check(record, T0) is ACCEPT for record in batch) for batch in batches]
    assert set(found) == {True, False}


def test_a_size_reason_names_the_limit_and_not_the_value() -> None:
    """The reason may be logged, so it must not contain the client's text."""
    verdict = SizeLimits().check(Record.of("a", "secret" * 200_000, "s", T0), T0)
    assert "raw" in verdict.reason
    assert str(RAW_BYTES_MAX) in verdict.reason
    assert "secret" not in verdict.reason


@pytest.mark.parametrize(
    ("age_ms", "code"),
    [
        (0, ""),
        (TTL_MS - 1, ""),
        (TTL_MS, "expired"),
        (TTL_MS + 1, "expired"),
        (-FUTURE_MS_MAX, ""),
        (-FUTURE_MS_MAX - 1, "bad-time"),
        (-10 * 365 * 86_400_000, "bad-time"),
    ],
)
def test_a_record_is_valid_from_a_minute_before_its_time_until_it_expires(age_ms: int, code: str) -> None:
    """A record lives from its time stamp to just before time stamp plus TTL. The node's clock may be up to a
    minute behind the sender's.
    """
    verdict = TimeWindow(TTL_MS).check(Record.of("a", "b", "c", T0), T0 + age_ms)
    assert verdict.code == code
    assert verdict.outcome is (Outcome.IGNORE if code else Outcome.ACCEPT)


@pytest.mark.parametrize("time_stamp", [0, 2**63 - 1])
def test_the_smallest_and_largest_time_stamps_are_refused(time_stamp: int) -> None:
    verdict = TimeWindow(TTL_MS).check(Record.of("a", "b", "c", time_stamp), T0)
    assert verdict.outcome is Outcome.IGNORE


@pytest.mark.parametrize("middle", [T0 + 3_600_000, T0 - TTL_MS])
def test_a_wrong_time_is_found_in_the_middle_of_a_batch(middle: int) -> None:
    records = [Record.of("a", "b", "c", time_stamp) for time_stamp in (T0, middle, T0)]
    assert TimeWindow(TTL_MS).all_pass(records[::2], T0)
    assert not TimeWindow(TTL_MS).all_pass(records, T0)


@pytest.mark.parametrize("label", ["", "ttl: 60\n", "title: a\n"])
@pytest.mark.parametrize("age_ms", [59_999, 60_000, TTL_MS - 1, TTL_MS, -FUTURE_MS_MAX, -FUTURE_MS_MAX - 1])
def test_a_batch_has_the_time_window_of_a_single_record(label: str, age_ms: int) -> None:
    window, record = TimeWindow(TTL_MS), Record.of("a", "b", "c", T0 - age_ms, label, TTL_MS)
    assert window.all_pass([record, Record.of("a", "b", "c", T0)], T0) == (window.check(record, T0) is ACCEPT)


def test_the_reason_says_how_wrong_the_time_is() -> None:
    """If a clock is wrong, its owner can read in the log by how much."""
    window = TimeWindow(TTL_MS)
    assert "90.0 s ahead" in window.check(Record.of("a", "b", "c", T0 + 90_000), T0).reason
    assert "expired 2.5 s ago" in window.check(Record.of("a", "b", "c", T0), T0 + TTL_MS + 2500).reason


def test_limits_can_be_narrower() -> None:
    small = SizeLimits(id_bytes_max=2, raw_bytes_max=3)
    assert small.check(Record.of("ab", "abc", "s", T0), T0) is ACCEPT
    assert small.check(Record.of("abc", "abc", "s", T0), T0).code == "too-large"
    assert small.check(Record.of("ab", "abcd", "s", T0), T0).code == "too-large"
