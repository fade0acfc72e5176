"""Test how messages between nodes are written to bytes and read back, also from damaged and hostile bytes."""

import contextlib
import struct
from typing import get_args

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.protocol import messages as m
from cluster.protocol import table_messages as tm
from cluster.protocol.codec import (
    BATCH_BYTES,
    FRAME_BYTES_MAX,
    RECORD_OVERHEAD_BYTES,
    FrameError,
    FrameReader,
    batches,
    encode,
    encode_push,
    split_digests,
)
from validator import RAW_BYTES_MAX, Record, sign

texts = st.text(max_size=40)
counts = st.integers(0, 2**63 - 1)
ids = st.binary(min_size=16, max_size=16)
wire_records = st.lists(st.builds(m.WireRecord, texts, texts, texts, counts), max_size=5)
origins = st.just(b"") | ids
members = st.lists(st.builds(m.Member, ids, texts), max_size=4)
paths = st.lists(ids, max_size=17).map(b"".join)
hops = st.integers(0, 16)
digests = st.lists(st.binary(min_size=32, max_size=32), max_size=5).map(b"".join)
prefixes = st.lists(texts, max_size=2).map(tuple)
entries = st.builds(
    tm.WireEntry, st.binary(min_size=32, max_size=32), texts, prefixes, prefixes, prefixes, st.booleans(),
    st.none() | counts, counts, texts, texts, st.booleans(), st.booleans(),
)  # fmt: skip
registry_entries = st.builds(tm.RegistryEntry, texts.filter(bool), counts, st.binary(max_size=20))
messages = st.one_of(
    st.builds(
        m.Hello, counts, counts, st.lists(texts, max_size=3), ids, counts, texts, texts,
        st.integers(0, 65535), texts, texts, counts, counts, texts, counts, counts,
    ),
    st.builds(m.Ready),
    st.builds(m.Bye, texts, texts),
    st.builds(m.Ping, counts, counts, counts, counts, counts, counts, ids),
    st.builds(m.Pong, counts, counts, counts, counts, ids),
    st.builds(m.Push, wire_records, origins),
    st.builds(m.IHave, origins, digests),
    st.builds(m.Want, digests),
    st.builds(m.Reconcile, counts, counts, st.binary(max_size=60)),
    st.builds(m.Reconciled, counts, counts, st.binary(max_size=60)),
    st.builds(m.Fetch, st.binary(max_size=40)),
    st.builds(m.Page, wire_records, st.binary(max_size=40), st.booleans()),
    st.builds(m.Peers, members),
    st.builds(m.Prune, ids),
    st.builds(m.Graft, paths),
    st.builds(m.ForwardJoin, st.builds(m.Member, ids, texts), hops),
    st.builds(m.Shuffle, members, paths, hops),
    st.builds(m.Shuffled, members, paths),
    st.builds(m.Confirm, ids, counts, digests.filter(bool), counts, st.booleans()),
    st.builds(m.Held, ids, counts, st.lists(st.integers(0, 65_535), max_size=5)),
    st.builds(tm.TokenEntries, st.lists(entries, max_size=2), st.booleans()),
    st.builds(tm.TokenHash, st.binary(min_size=8, max_size=8)),
    st.builds(tm.TokenWant, digests),
    st.builds(tm.TokenPoll, ids, counts, digests, st.booleans()),
    st.builds(tm.TokenAnswer, ids, counts, ids, texts, texts, counts),
    st.builds(tm.RegistryEntries, st.lists(registry_entries, max_size=2), st.booleans()),
    st.builds(tm.RegistryPoll, ids, counts, st.just([tm.KeyVersion("member/a", 1)])),
    st.builds(tm.RegistryAnswer, ids, counts, ids, texts, texts, counts),
)  # fmt: skip


def frame(number: int, body: bytes, flags: int = 1) -> bytes:
    """Build a frame by hand: length, message number, flags, body."""
    return struct.pack(">IBB", len(body) + 2, number, flags) + body


@pytest.mark.heavy
@given(st.lists(messages, max_size=6), st.data())
def test_every_message_can_be_read_back_from_any_pieces(sent: list[m.Message], data: st.DataObject) -> None:
    """Messages come back equal and in order, however the stream of bytes is cut into pieces."""
    stream = b"".join(map(encode, sent))
    cuts = sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=8)))
    reader, received = FrameReader(), list[m.Message]()
    for start, end in zip([0, *cuts], [*cuts, len(stream)], strict=True):
        received += reader.feed(stream[start:end])

    assert sent == received


@given(st.binary(max_size=200))
def test_random_bytes_raise_only_frame_errors(junk: bytes) -> None:
    with contextlib.suppress(FrameError):
        list(FrameReader().feed(junk))


@pytest.mark.heavy
@given(messages, st.integers(0, 10**6), st.integers(0, 255))
def test_a_damaged_frame_is_a_frame_error_or_a_valid_message(message: m.Message, at: int, value: int) -> None:
    damaged = bytearray(encode(message))
    damaged[at % len(damaged)] = value
    with contextlib.suppress(FrameError):
        list(FrameReader().feed(bytes(damaged)))


@pytest.mark.parametrize("length", [0, 1, FRAME_BYTES_MAX + 1, 2**32 - 1])
def test_a_length_out_of_bounds_is_refused_at_once(length: int) -> None:
    """The reader looks only at the header. It does not wait for the body."""
    with pytest.raises(FrameError, match=str(length)):
        list(FrameReader().feed(struct.pack(">IBB", length, 6, 1)))


def test_the_largest_length_is_accepted() -> None:
    assert list(FrameReader().feed(struct.pack(">IBB", FRAME_BYTES_MAX, 6, 1))) == []


def test_an_unknown_frame_is_skipped_unless_it_is_critical() -> None:
    """A later version may add messages. An old node ignores them, unless they are marked as critical. Then it
    closes the link.
    """
    ping = m.Ping(1, 2, 3, 4, 5, 6, bytes(16))
    assert [ping] == list(FrameReader().feed(frame(200, b"whatever", flags=0) + encode(ping)))
    with pytest.raises(FrameError, match="200"):
        list(FrameReader().feed(frame(200, b"whatever", flags=1)))


@pytest.mark.parametrize(
    "message", [m.Confirm(bytes(16), 1, b"", 1), m.Held(bytes(16), 1, []), m.MemberStates([])]
)
def test_a_node_that_does_not_know_confirmations_keeps_its_link(message: m.Message) -> None:
    """An older node does not know these messages. They are not marked as critical, so it ignores them."""
    assert encode(message)[5] == 0
    assert encode(m.Ready())[5] == 1


def test_every_message_keeps_its_number() -> None:
    """Nodes of other versions know messages by these numbers."""
    first = "Hello Ready Bye Ping Pong Push IHave Want Reconcile Reconciled Fetch Page Peers Prune Graft"
    then = "ForwardJoin Shuffle Shuffled Ack Confirm Held Have OpenLine AskChunk ChunkAnswer Alive Gone Links"
    tokens = "TokenEntries TokenHash TokenWant TokenPoll TokenAnswer"
    registry = tokens.replace("Token", "Registry")
    assert f"{first} {then} {tokens} {registry} MemberStates Full Offer Leaving".split() == [
        kind.__name__ for kind in get_args(m.Message)
    ]


def test_unknown_fields_at_the_end_are_ignored() -> None:
    """A later version may add fields to a message."""
    body = msgspec.msgpack.encode([7, 8, 9, 10, bytes(16), False, "new", {"more": 1}])
    assert [m.Pong(7, 8, 9, 10, bytes(16))] == list(FrameReader().feed(frame(5, body)))


@pytest.mark.parametrize(
    "body",
    [
        b"\xc1",
        b"\x91" * 100_000,
        msgspec.msgpack.encode([["a", "b", "c", -1]]),
        msgspec.msgpack.encode([[["id", "raw", "sig", 1.5]]]),
        msgspec.msgpack.encode([[["id", "raw", "sig", "now"]]]),
        msgspec.msgpack.encode([[["id", "raw", "sig"]]]),
        b"\x91\x91\x94\xa2\xff\xfe\xa1a\xa1b\x01",
        b"\xdd\xff\xff\xff\xff",
        b"\xc7\x04\x01abcd",
    ],
    ids=["reserved", "deep", "flat", "float", "text time", "short", "utf-8", "2^32 items", "ext"],
)
def test_a_malformed_push_is_a_frame_error(body: bytes) -> None:
    """Deeply nested data, wrong types and false lengths cause a FrameError and no other error."""
    with pytest.raises(FrameError, match="Push"):
        list(FrameReader().feed(frame(6, body)))


@pytest.mark.parametrize("number", [7, 8])
def test_incomplete_digests_are_a_frame_error(number: int) -> None:
    """IHAVE and WANT must hold whole digests of 32 bytes."""
    body = msgspec.msgpack.encode([b"", bytes(33)] if number == 7 else [bytes(33)])
    with pytest.raises(FrameError, match="33 bytes"):
        list(FrameReader().feed(frame(number, body)))


def test_messages_before_a_bad_frame_are_still_delivered() -> None:
    ping = m.Ping(1, 2, 3, 4, 5, 6, bytes(16))
    received = list[m.Message]()
    with pytest.raises(FrameError):
        received.extend(FrameReader().feed(encode(ping) + struct.pack(">IBB", 1, 0, 0)))
    reader = FrameReader()
    iterator = reader.feed(encode(ping) + struct.pack(">IBB", 1, 0, 0))

    assert ping == next(iterator)


def test_the_largest_record_fits_a_frame() -> None:
    raw = "x" * RAW_BYTES_MAX
    record = Record.of("i" * 256, raw, "s" * 256, 2**63 - 1)

    assert len(encode_push([record])) - 4 <= FRAME_BYTES_MAX


def test_batches_are_cut_at_their_size_and_lose_nothing() -> None:
    raws = ["a" * 100] * 700 + ["b" * 100_000] + ["c" * 30_000] * 5
    records = [Record.of(f"{i}", raw, sign(raw), i) for i, raw in enumerate(raws)]
    cut = list(batches(records))

    assert records == [r for batch in cut for r in batch]
    assert all(
        len(batch) == 1 or sum(r.size_bytes + RECORD_OVERHEAD_BYTES for r in batch) <= BATCH_BYTES
        for batch in cut
    )
    assert all(len(encode_push(batch)) <= BATCH_BYTES + 64 for batch in cut if len(batch) > 1)


def test_the_largest_announcement_is_accepted() -> None:
    longest = m.IHave(b"", b"x" * 32 * m.IHAVE_DIGESTS_MAX)
    assert list(FrameReader().feed(encode(longest))) == [longest]


def test_joined_digests_can_be_split() -> None:
    parts = [bytes([i]) * 32 for i in range(5)]
    assert parts == split_digests(b"".join(parts))


@pytest.mark.parametrize(
    "bad",
    [
        m.Push([], b"12345"),
        m.IHave(b"x", b""),
        m.IHave(b"", b"x" * 33),
        m.IHave(b"", b"x" * 32 * (m.IHAVE_DIGESTS_MAX + 1)),
        m.Want(b"x"),
        m.Graft(b"x" * 17),
        m.Shuffle([], b"x", 1),
        m.Shuffle([], b"x" * 16 * 18, 1),
        m.Shuffled([], b"x" * 15),
        m.Confirm(bytes(16), 1, b"", 1),
        m.Confirm(bytes(16), 1, b"x" * 33, 1),
        m.Confirm(bytes(16), 1, b"x" * 32 * 257, 1),
        m.Held(bytes(16), 1, [0] * 257),
        m.Held(bytes(16), 1, [65_536]),
    ],
)
def test_ids_and_digests_must_be_complete(bad: m.Message) -> None:
    """A node must refuse such a message itself. If it passed it on, the next node would ban it."""
    with pytest.raises(FrameError):
        list(FrameReader().feed(encode(bad)))


@pytest.mark.parametrize("number", [6, 12])
def test_a_frame_with_too_many_records_is_refused(number: int) -> None:
    """Hundreds of thousands of empty records would need a hundred times as much memory as their frame. So the
    reader counts them before it creates them.
    """

    def body(count: int) -> bytes:
        return msgspec.msgpack.encode([[["", "", "", 0]] * count, b"", False][: 3 if number == 12 else 2])

    [most] = FrameReader().feed(frame(number, body(m.FRAME_RECORDS_MAX)))
    assert isinstance(most, m.Push | m.Page)
    assert len(most.records) == m.FRAME_RECORDS_MAX
    with pytest.raises(FrameError):
        list(FrameReader().feed(frame(number, body(m.FRAME_RECORDS_MAX + 1))))
    smallest = Record.of("i", "r", "s", 0)
    assert max(map(len, batches([smallest] * 10_000))) <= m.FRAME_RECORDS_MAX


@given(st.integers(2, 300))
def test_a_reader_accepts_frames_up_to_its_limit(frame_bytes_max: int) -> None:
    """The limit counts the bytes after the length field. It can be raised once the peer is known."""
    largest = frame(200, bytes(frame_bytes_max - 2), flags=0)
    assert list(FrameReader(frame_bytes_max).feed(largest)) == []
    reader = FrameReader(frame_bytes_max - 1)
    with pytest.raises(FrameError, match=f"2 to {frame_bytes_max - 1} are allowed"):
        list(reader.feed(largest[:6]))
    raised = FrameReader(frame_bytes_max - 1)
    raised.frame_bytes_max = frame_bytes_max
    assert list(raised.feed(largest)) == []
