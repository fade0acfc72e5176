"""Test Negentropy with hostile and damaged messages. The node refuses them or answers within its limits."""

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.sync.negentropy import (
    FINGERPRINT_OF_NOTHING,
    FRAME_BYTES_MIN,
    RANGES_MAX,
    Negentropy,
    fingerprint,
)
from cluster.sync.negentropy_wire import (
    INFINITY,
    Mode,
    NegentropyError,
    RangeWriter,
    encode_varint,
    read_ranges,
    separating_bound,
)
from tests.fakes.sorted_items import SortedItems

VECTORS = Path(__file__).parents[2] / "exchanges" / "negentropy-v1.json"
CASES: list[dict[str, Any]] = json.loads(VECTORS.read_text())["cases"]

limits = st.sampled_from([0, FRAME_BYTES_MIN, FRAME_BYTES_MIN + 1, 5000, 64 * 1024])


def key(time_stamp: int, id: bytes) -> bytes:
    """Join a time stamp and an id of 32 bytes."""
    return time_stamp.to_bytes(8, "big") + id


def some_keys(rng: Random, count: int, times: int) -> set[bytes]:
    """Make random keys with time stamps below `times`."""
    return {key(rng.randrange(times), rng.randbytes(32)) for _ in range(count)}


HELD = SortedItems(
    key(time_stamp, bytes.fromhex(id))
    for side in ("client_items", "server_items")
    for time_stamp, id in CASES[9][side]
)
"""All items of the largest recorded exchange, from both sides."""


# --- bounds and numbers ----------------------------------------------------------------------------------


@pytest.mark.heavy
@given(st.binary(min_size=40, max_size=40), st.integers(0, 40), st.binary(min_size=40, max_size=40))
def test_a_separating_bound_is_the_shortest_between_two_keys(a: bytes, shared: int, b: bytes) -> None:
    """The bound is above the first key and not above the second. A shorter one would not separate them."""
    before, after = sorted([a, a[:shared] + b[shared:]])
    if before == after:
        return
    bound = separating_bound(before, after)
    assert before < bound.ljust(40, b"\0") <= after
    assert len(bound) == 8 or bound[:-1].ljust(40, b"\0") <= before


@pytest.mark.parametrize(
    ("number", "encoded"),
    [(0, "00"), (127, "7f"), (128, "8100"), (16_384, "818000"), (2**64 - 1, "81" + "ff" * 8 + "7f")],
)
def test_varints_are_base_128_with_the_most_significant_digit_first(number: int, encoded: str) -> None:
    """The examples include the smallest and largest number of one digit, and the largest number of all."""
    assert encode_varint(number).hex() == encoded


# --- versions --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", [b for b in range(0x60, 0x70) if b != 0x61])
def test_another_version_is_answered_with_ours_and_refused_as_an_answer(version: int) -> None:
    """To a request in another version, the node answers with its own version, so that the peer can use that.
    An answer in another version is refused.
    """
    side = Negentropy(SortedItems(()))
    message = bytes([version]) + b"whatever that version says"
    assert side.respond(message) == b"\x61"
    with pytest.raises(NegentropyError, match=f"0x{version:02x}"):
        side.reconcile(message)


@pytest.mark.parametrize("message", [b"", b"\x5f", b"\x70", b"\x00\x00", b"GET / HTTP/1.1"])
def test_a_message_that_is_not_negentropy_is_refused(message: bytes) -> None:
    """The first byte must be between 0x60 and 0x6f."""
    side = Negentropy(SortedItems(()))
    for receive in (side.respond, side.reconcile):
        with pytest.raises(NegentropyError, match=r"version"):
            receive(message)


# --- limits and malformed messages -----------------------------------------------------------------------


@pytest.mark.parametrize("limit", [-1, 1, FRAME_BYTES_MIN - 1])
def test_a_frame_limit_too_small_to_advance_is_refused(limit: int) -> None:
    """With less than 4,096 bytes, the answer for one range might not fit into a message."""
    with pytest.raises(ValueError, match=str(limit)):
        Negentropy(SortedItems(()), limit)
    Negentropy(SortedItems(()), FRAME_BYTES_MIN)


MALFORMED = {
    "truncated time": ("61 81", "no valid number"),
    "no prefix length": ("61 00", "no valid number"),
    "no mode": ("61 00 00", "no valid number"),
    "unknown mode": ("61 00 00 03", "unknown mode 3"),
    "short fingerprint": ("61 00 00 01" + "aa" * 15, "16 bytes must follow"),
    "short id list": ("61 00 00 02 02" + "aa" * 63, "64 bytes must follow"),
    "absurd id list": ("61 00 00 02 81" + "ff" * 8 + "7f", "must follow"),
    "short id prefix": ("61 05 03 aabb", "3 bytes must follow"),
    "long id prefix": ("61 05 21" + "aa" * 33 + "00", "too long (33 bytes)"),
    "prefix on infinity": ("61 00 01 aa 00", "too long (1 bytes)"),
    "padded varint": ("61 80 05 00 00", "no valid number"),
    "varint of eleven bytes": ("61 81" + "80" * 9 + "00 00 00", "below 2^64"),
    "varint of 2^64": ("61 82" + "80" * 8 + "00 00 00", "below 2^64"),
    "time of infinity": ("61 81" + "ff" * 8 + "7f 00 00 02 00 00", "is too large"),
    "id falls": ("61 05 01 bb 00 01 01 aa 00", "ranges are in the wrong order"),
    "after infinity": ("61 00 00 00 01 00 00", "is too large"),
}


@pytest.mark.parametrize(("message", "said"), MALFORMED.values(), ids=MALFORMED)
def test_a_malformed_message_is_refused_by_both_sides(message: str, said: str) -> None:
    """Each rule of the format has its own error."""
    side = Negentropy(SortedItems(some_keys(Random(1), 10, 5)))
    for receive in (side.respond, side.reconcile):
        with pytest.raises(NegentropyError) as refusal:
            receive(bytes.fromhex(message))
        assert said in str(refusal.value)


def test_an_empty_range_at_infinity_is_accepted() -> None:
    """The reference implementation sometimes ends a full message with such a range."""
    message = bytes.fromhex("61 00 00 02 00 00 00 01") + FINGERPRINT_OF_NOTHING
    assert Negentropy(SortedItems(())).respond(message) == bytes.fromhex("61 00 00 02 00")


def test_an_id_prefix_of_32_bytes_is_accepted() -> None:
    id = b"\xaa" * 32
    message = b"\x61\x06\x20" + id + b"\x02\x00\x00\x00\x02\x00"
    side = Negentropy(SortedItems([key(5, b"\xa9" * 32), key(5, id)]))
    assert [len(r.ids) for r in read_ranges(side.respond(message))] == [1, 1]


@pytest.mark.heavy
@given(st.binary(max_size=200), st.sampled_from([b"", b"\x61"]))
def test_random_bytes_are_refused_or_answered(tail: bytes, head: bytes) -> None:
    _receive_anything(head + tail, 0)


@pytest.mark.heavy
@given(
    case=st.sampled_from(CASES),
    which=st.integers(0, 7),
    changes=st.lists(st.tuples(st.integers(0, 4000), st.integers(0, 255)), min_size=1, max_size=4),
    cut=st.integers(0, 60),
    limit=limits,
)
def test_damaged_messages_are_refused_or_answered(
    case: dict[str, Any], which: int, changes: list[tuple[int, int]], cut: int, limit: int
) -> None:
    """The messages are recorded ones with changed bytes and a missing end. If the node answers, its answer
    must be valid.
    """
    recorded = [bytes.fromhex(m["hex"]) for m in case["messages"]]
    message = bytearray(recorded[which % len(recorded)])
    for at, byte in changes:
        message[at % len(message)] = byte
    _receive_anything(bytes(message[: max(1, len(message) - cut)]), limit)


def _receive_anything(message: bytes, limit: int) -> None:
    side = Negentropy(HELD, limit)
    try:
        answers: list[bytes | None] = [side.respond(message), side.reconcile(message).message]
    except NegentropyError:
        return
    for answer in answers:
        if answer is not None:
            list(read_ranges(answer))
            assert not limit or len(answer) <= limit


def _of_equal_and_one_different(equal: int) -> bytes:
    """Make a message with `equal` ranges that are empty on both sides, and then one range that differs."""
    out = RangeWriter()
    for time_stamp in range(1, equal + 1):
        out.fingerprint(key(time_stamp, b""), FINGERPRINT_OF_NOTHING)
    out.fingerprint(INFINITY, b"\xaa" * 16)
    return out.message()


def test_too_many_ranges_are_answered_by_one_fingerprint() -> None:
    """A node works on at most `RANGES_MAX` ranges of a message. It answers the rest with one fingerprint, so
    that the peer asks again.
    """
    items = SortedItems(some_keys(Random(2), 20, 1000) and {key(10**6, bytes([n]) * 32) for n in range(20)})
    side = Negentropy(items)
    *_, worked_on = read_ranges(side.respond(_of_equal_and_one_different(RANGES_MAX - 1)))
    assert (worked_on.mode, len(worked_on.ids)) == (Mode.ID_LIST, 20)
    *_, put_off = read_ranges(side.respond(_of_equal_and_one_different(RANGES_MAX)))
    assert (put_off.mode, put_off.payload) == (Mode.FINGERPRINT, fingerprint(items, 0, 20))


def test_a_hostile_message_costs_a_bounded_number_of_look_ups() -> None:
    """The peer sends 1 MiB of the smallest possible ranges."""

    class Counting(SortedItems):
        ranks = 0

        def rank(self, key: bytes) -> int:
            self.ranks += 1
            return super().rank(key)

    items = Counting(some_keys(Random(3), 1000, 10**6))
    side = Negentropy(items, 64 * 1024)
    for flood in (b"\x02\x00\x00", b"\x02\x00\x02\x00", b"\x02\x00\x01" + FINGERPRINT_OF_NOTHING):
        items.ranks = 0
        side.respond(b"\x61" + flood * (2**20 // len(flood)))
        assert 1000 < items.ranks <= RANGES_MAX


@pytest.mark.parametrize("have_max", [0, 7, 100])
def test_a_peer_that_claims_to_have_nothing_causes_little_work(have_max: int) -> None:
    """A message of 32 bytes that says "I have nothing" must not make a node list a million keys."""

    class Counting(SortedItems):
        seen = 0

        def keys(self, begin: int, end: int) -> list[bytes]:
            self.seen += end - begin
            return super().keys(begin, end)

    keys = sorted(some_keys(Random(5), 1000, 10**6))
    items = Counting(keys)
    ours, theirs = RangeWriter(), b"\xbb" * 32
    ours.id_list(INFINITY, [keys[3], bytes(8) + theirs])
    step = Negentropy(items).reconcile(ours.message(), have_max)

    assert step.have == [k for k in keys if k != keys[3]][:have_max]
    assert theirs in step.need
    assert {theirs, keys[3][8:]} >= set(step.need)
    assert items.seen <= have_max + 2


def test_a_full_message_hides_no_difference() -> None:
    """If a message is full, its last range must cover the rest truthfully.

    The peer has nothing in the rest, so its fingerprint there is that of an empty range. If this side sent
    the same fingerprint, the peer would think that both are equal, and would never learn of the records
    there.
    """
    keys = sorted(some_keys(Random(4), 5 * 23 + 100, 10**9))
    items = SortedItems(keys)
    message = RangeWriter()
    for cut in range(23, 5 * 23 + 1, 23):  # five lists of 23 ids leave no space for 16 fingerprints
        message.fingerprint(separating_bound(keys[cut - 1], keys[cut]), b"\xaa" * 16)
    message.fingerprint(INFINITY, FINGERPRINT_OF_NOTHING)
    answer = Negentropy(items, FRAME_BYTES_MIN).reconcile(message.message()).message
    assert answer is not None
    *lists, rest = read_ranges(answer)
    assert [len(r.ids) for r in lists] == [23] * 5
    assert (rest.upper, rest.payload) == (INFINITY, fingerprint(items, 5 * 23, len(items)))


def test_a_list_that_fills_the_frame_is_cut_only_if_something_is_left() -> None:
    """A message of 4,096 bytes can hold 122 ids. With exactly 122 there is no rest. With 123 a fingerprint
    follows for the last one.
    """
    everything = bytes.fromhex("61 00 00 02 00")
    keys = sorted(some_keys(Random(7), 123, 10**9))
    (whole,) = read_ranges(Negentropy(SortedItems(keys[:122]), FRAME_BYTES_MIN).respond(everything))
    assert (whole.upper, len(whole.ids)) == (INFINITY, 122)
    items = SortedItems(keys)
    cut, rest = read_ranges(Negentropy(items, FRAME_BYTES_MIN).respond(everything))
    assert (cut.upper, len(cut.ids)) == (keys[122], 122)
    assert (rest.upper, rest.payload) == (INFINITY, fingerprint(items, 122, 123))
