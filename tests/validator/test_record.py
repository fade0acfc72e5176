"""Test what identifies a record: its canonical bytes, its digest and its key."""

import hashlib
import struct

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.vectors import MD5_TWINS, MD5_TWINS_SIGNATURE
from validator import KEY_BYTES, Record, key_bound, sign
from validator.record import TIME_STAMP_MAX, canonical_bytes

texts = st.text(st.characters(exclude_categories=["Cs"]), max_size=4)
few = st.text("ab\x00é", max_size=3)
times = st.integers(0, TIME_STAMP_MAX) | st.integers(0, 3)
facts = st.tuples(few | texts, few | texts, few | texts, times)

Facts = tuple[str, str, str, int]


def parse_canonical(data: bytes) -> Facts:
    """Read canonical bytes back, using only the documented layout."""
    time_stamp, *sizes = struct.unpack_from(">QIII", data)
    at, found = 20, list[str]()
    for size in sizes:
        found.append(data[at : at + size].decode())
        at += size
    assert at == len(data)
    return found[0], found[1], found[2], time_stamp


@pytest.mark.heavy
@given(facts)
def test_canonical_bytes_can_be_read_back(f: Facts) -> None:
    """If the bytes can always be read back, two different records never have the same bytes."""
    assert parse_canonical(canonical_bytes(*f)) == f


@pytest.mark.heavy
@given(facts, facts)
def test_records_are_equal_exactly_when_their_keys_are(f: Facts, g: Facts) -> None:
    assert (Record.of(*f).key == Record.of(*g).key) == (f == g)


def test_moving_a_character_between_fields_changes_the_digest() -> None:
    """This would fail if the texts were joined without their lengths."""
    digests = {
        Record.of(*f, 1).digest
        for f in [("ab", "c", "d"), ("a", "bc", "d"), ("a", "b", "cd"), ("", "abc", "d")]
    }
    assert len(digests) == 4


@pytest.mark.heavy
@given(st.lists(facts, max_size=8))
def test_keys_order_records_by_time_and_then_by_digest(many: list[Facts]) -> None:
    records = [Record.of(*f) for f in many]
    by_pair = sorted(records, key=lambda r: (r.time_stamp, r.digest))
    assert sorted(records, key=lambda r: r.key) == by_pair


def test_a_key_is_the_time_stamp_and_the_sha256_of_the_canonical_bytes() -> None:
    """This layout must never change. Other versions and other programs must compute the same key."""
    record = Record.of("id", "ráw", "sig", 1_800_000_000_000)
    laid_out = bytes.fromhex("000001a3185c5000 00000002 00000004 00000003") + "idráwsig".encode()
    assert record.key == bytes.fromhex("000001a3185c5000") + hashlib.sha256(laid_out).digest()
    assert len(record.key) == KEY_BYTES
    assert record.digest == record.key[8:]


@pytest.mark.parametrize("place", [0, 1, 2])
def test_lone_surrogates_make_no_record(place: int) -> None:
    """A lone surrogate has no UTF-8 form, so the record could not be hashed or sent."""
    given_texts = ["a", "b", "c"]
    given_texts[place] = "x\ud800"
    with pytest.raises(UnicodeEncodeError):
        Record.of(given_texts[0], given_texts[1], given_texts[2], 1)
    assert issubclass(UnicodeEncodeError, ValueError)


@pytest.mark.parametrize("time_stamp", [-1, 2**63, 2**64])
def test_a_time_stamp_that_no_key_can_hold_makes_no_record(time_stamp: int) -> None:
    """The error names the bad value."""
    with pytest.raises(ValueError, match=str(time_stamp)):
        Record.of("a", "b", "c", time_stamp)


@pytest.mark.parametrize("time_stamp", [0, 2**63 - 1])
def test_the_largest_and_smallest_time_stamps_make_records(time_stamp: int) -> None:
    assert int.from_bytes(Record.of("a", "b", "c", time_stamp).key[:8], "big") == time_stamp


def test_a_record_cannot_be_changed() -> None:
    """Tasks share records, so no task may change one."""
    record = Record.of("a", "b", "c", 1)
    with pytest.raises(AttributeError):
        record.raw = "x"
    assert msgspec.structs.replace(record, raw="b") == record


def test_texts_that_share_their_md5_are_different_records() -> None:
    """MD5 plays no part in a record's identity."""
    one, other = (Record.of("a", raw, MD5_TWINS_SIGNATURE, 1) for raw in MD5_TWINS)
    assert sign(one.raw) == sign(other.raw) == MD5_TWINS_SIGNATURE
    assert one.digest != other.digest


def test_the_case_of_a_signature_is_part_of_the_record() -> None:
    """A record keeps its signature exactly as the client sent it."""
    assert Record.of("a", "b", "ABC", 1).digest != Record.of("a", "b", "abc", 1).digest


@pytest.mark.heavy
@given(facts)
def test_a_records_size_is_that_of_its_texts_in_utf8(f: Facts) -> None:
    assert Record.of(*f).size_bytes == sum(len(t.encode()) for t in f[:3])


@pytest.mark.heavy
@given(facts, st.integers(-5, TIME_STAMP_MAX + 5))
def test_a_bound_separates_records_before_a_time_from_the_others(f: Facts, time_stamp: int) -> None:
    """`key_bound` turns a time into a bound for keys. A time that is out of range gives the nearest possible
    bound.
    """
    record, bound = Record.of(*f), key_bound(time_stamp)
    assert len(bound) == KEY_BYTES
    assert (record.key < bound) == (record.time_stamp < min(time_stamp, TIME_STAMP_MAX))
