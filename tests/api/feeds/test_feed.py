"""What a feed sends next, tested without a server.

A feed sends records to a client as they arrive. Feeds share prepared chunks of data, so that many clients
cost little.
"""

import json
from contextlib import closing
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.feeds.cursor import Position, make_cursor, parse_since
from api.feeds.encodings import JsonFrameEncoding, NdjsonEncoding, RawFrameEncoding, text_frame
from api.feeds.feed import (
    CACHE_BYTES_MAX,
    CHUNK_OVERHEAD_BYTES,
    CHUNK_RECORDS,
    FEED_CHUNK_BYTES,
    SOURCES_MAX,
    ChunkCache,
    Feed,
)
from api.feeds.hub import Feeds
from api.feeds.notices import NOTICES_MAX, Notices
from api.websockets.json_socket import NAME_CHARS_MAX
from cluster.protocol.messages import WireRecord
from eventbus import PeerUp, RecordExpired, RecordSuperseded
from node.admission import PostedRecord
from node.node import Node
from tests.api.live import make_node, post
from validator import ID_BYTES_MAX, RAW_BYTES_MAX


def following(node: Node, since: str = "all", prefix: str = "") -> tuple[ChunkCache, Feed]:
    """Make a feed that sends only the texts of records."""
    chunks = ChunkCache(node)
    return chunks, Feed(chunks, parse_since(since, node.boot, node.wall_ms(), 0), prefix, RawFrameEncoding())


async def test_readers_at_one_place_get_the_same_bytes() -> None:
    """Clients at the same position share one chunk in memory.

    It is made once for each format, even if their id prefixes differ.
    """
    node = make_node()
    post(node, "x", "a")
    chunks, first = following(node)
    second, other = (
        Feed(chunks, Position(), "", RawFrameEncoding()),
        Feed(chunks, Position(), "a", RawFrameEncoding()),
    )
    one, two, three = first.next_chunk(), second.next_chunk(), other.next_chunk()
    assert one is not None
    assert one is two is three
    assert one.data == text_frame(b"x")


@pytest.mark.heavy
async def test_chunks_are_shared_up_to_a_memory_limit() -> None:
    """If all chunks fit the memory limit exactly, every one is reused.

    If they are one byte too large, they are made again.
    """
    spare = CHUNK_OVERHEAD_BYTES + len(text_frame(bytes(RAW_BYTES_MAX))) - RAW_BYTES_MAX
    chunks_max = CACHE_BYTES_MAX // RAW_BYTES_MAX
    for more, made_anew in ((0, 0), (1, 1)):
        node = make_node()
        chunks, feed = following(node)
        for _ in range(chunks_max - 1):
            post(node, "x" * RAW_BYTES_MAX)
        post(node, "x" * (RAW_BYTES_MAX - chunks_max * spare + more))
        made = [chunk.data for chunk in iter(feed.next_chunk, None)]
        later = Feed(chunks, Position(), "", RawFrameEncoding())
        assert (later.next_chunk().data is not made[0], len(made)) == (made_anew, chunks_max)
        assert sum(
            chunk.data is not one for chunk, one in zip(iter(later.next_chunk, None), made[1:], strict=True)
        ) == (
            (chunks_max - 1) * made_anew  # each new chunk pushes the next one out of the cache
        )


async def test_the_largest_possible_chunk_is_shared() -> None:
    """Even the largest possible chunk is shared.

    It has characters that need six bytes in JSON, and the longest names and ids.
    """
    node, encoding = make_node(), JsonFrameEncoding("\x01" * NAME_CHARS_MAX, 1)
    size = (FEED_CHUNK_BYTES - 1) // (CHUNK_RECORDS - 1)
    for number in range(CHUNK_RECORDS):
        last = number == CHUNK_RECORDS - 1
        post(node, "\x01" * (RAW_BYTES_MAX if last else size), f"{number}".ljust(ID_BYTES_MAX, '"'))
    chunks = ChunkCache(node)
    chunks.notices.add([RecordExpired(post(node, "x", '"' * ID_BYTES_MAX))] * CHUNK_RECORDS)
    one, two = (Feed(chunks, Position(), "", encoding).next_chunk() for _ in range(2))
    assert one is not None
    assert one is two
    assert one.records == CHUNK_RECORDS


async def test_a_chunk_has_a_limit_of_records_and_of_bytes() -> None:
    node = make_node()
    _, feed = following(node)
    for size in (CHUNK_RECORDS, CHUNK_RECORDS + 1):
        for _ in range(size):
            post(node, "x")
        counts = [chunk.records for chunk in iter(feed.next_chunk, None)]
        assert counts == ([size] if size == CHUNK_RECORDS else [CHUNK_RECORDS, 1])
    for raw_bytes in (FEED_CHUNK_BYTES // 2, FEED_CHUNK_BYTES // 2, 1):
        post(node, "x" * raw_bytes)
    assert [chunk.records for chunk in iter(feed.next_chunk, None)] == [2, 1]


async def test_unwanted_records_move_the_cursor_but_are_not_sent() -> None:
    """Records without the wanted prefix are skipped, and the cursor moves past them.

    So a client that reconnects does not make the node read them again.
    """
    node = make_node()
    _, feed = following(node, prefix="b")
    post(node, "1", "a")
    chunk = feed.next_chunk()
    assert chunk is not None
    assert (chunk.data, chunk.records) == (b"", 0)
    assert feed.cursor == make_cursor(node.boot, 1, 0)
    assert feed.next_chunk() is None


async def test_a_slow_client_learns_how_many_notices_it_missed() -> None:
    """Old notices are dropped when there are too many. A slow client learns how many it missed.

    Records are never dropped.
    """
    node = make_node()
    record = post(node, "x", "a")
    chunks = ChunkCache(node)
    feed = Feed(chunks, Position(1), "", NdjsonEncoding())
    chunks.notices.add([RecordExpired(record)] * NOTICES_MAX)
    assert b"skipped" not in b"".join(chunk.data for chunk in iter(feed.next_chunk, None))
    late = Feed(chunks, Position(1), "", NdjsonEncoding())
    chunks.notices.add([PeerUp("00", "amber")] * (NOTICES_MAX + 1))
    told = b"".join(chunk.data for chunk in iter(late.next_chunk, None)).splitlines()
    cursor = make_cursor(node.boot, 1, 0)
    assert told[0] == b'{"event":"skipped","notices":1,"cursor":"%b"}' % cursor.encode()
    assert len(told) == 1 + NOTICES_MAX


async def test_a_prefix_that_matches_a_random_id_shows_no_event_about_a_value_of_another_name() -> None:
    node = make_node()
    chunks = ChunkCache(node)
    feed = Feed(chunks, Position(), "hosts/a", NdjsonEncoding(), readable=("all/", "hosts/a"))
    for id, series in (("hosts/a1", "alfa"), ("hosts/a2", "zeta")):
        (posted,) = node.submit_many([PostedRecord("x", id, None, {"series": series})])
        chunks.notices.add([RecordExpired(posted.record), RecordSuperseded(posted.record, posted.record)])
        node.admission.store_tombstone(posted.record, node.wall_ms())
    events = [json.loads(line) for line in feed.next_chunk().data.splitlines()]
    assert [(event["event"], event["id"]) for event in events] == [
        ("retracted", "hosts/a1"),
        ("expired", "hosts/a1"),
        ("superseded", "hosts/a1"),
    ]


@pytest.mark.heavy
@given(st.lists(st.integers(0, 9)), st.integers(1, 5), st.integers(1, 4))
def test_every_notice_is_read_once_or_counted_as_gone(added: list[int], kept: int, at_once: int) -> None:
    notices, read, gone, number, total = Notices(kept), 0, 0, 0, 0
    for count in added:
        notices.add([PeerUp("", "")] * count)
        total += count
        found, lost, number = notices.after(number, at_once)
        read, gone = read + len(found), gone + lost
        assert len(found) <= at_once
    while number < notices.newest:
        found, lost, number = notices.after(number, at_once)
        read, gone = read + len(found), gone + lost
    assert read + gone == total


async def test_records_in_one_frame_are_at_most_as_many_as_were_asked_for() -> None:
    node = make_node()
    chunks = ChunkCache(node)
    for number in range(21):
        post(node, f"#{number}")
    chunk = Feed(chunks, Position(), "", JsonFrameEncoding("f", 10)).next_chunk()
    assert chunk is not None
    frames = chunk.data.split(b'"event":"records"')[1:]
    assert [frame.count(b"#") for frame in frames] == [10, 10, 1]


async def test_no_data_is_prepared_while_nobody_reads() -> None:
    node = make_node()
    feeds = Feeds(node)
    notices = feeds._chunks.notices
    with closing(feeds.open("sse", "127.0.0.1")):
        node.bus.publish(PeerUp("", ""))
    node.bus.publish(PeerUp("", ""))
    assert notices.newest == 1


async def test_recent_records_name_their_source() -> None:
    node = make_node()
    feeds = Feeds(node)
    post(node, "before anybody follows")
    with closing(feeds.open("ws", "127.0.0.1")):
        post(node, "posted")
        theirs = WireRecord("theirs", "x", "9dd4e461268c8034f5c8564e155c67a6", node.wall_ms())
        node.admit([theirs], "ab" * 16)
        chunk = feeds.follow(Position(), "", NdjsonEncoding()).next_chunk()
        assert chunk is not None
        lines = [json.loads(line) for line in chunk.data.splitlines()]
        assert [line.get("source") for line in lines] == ["here", "here", "ab" * 16]
    chunks = ChunkCache(node)
    for seq in range(SOURCES_MAX + 5):
        chunks.add_sources([(seq, "")])
    assert len(chunks._sources) == SOURCES_MAX
    chunks.add_sources([(100_000, "peer"), (100_001, "")])
    assert [chunks.source(seq) for seq in range(99_999, 100_003)] == ["", "peer", "here", ""]


async def test_a_position_only_moves_forward() -> None:
    node = make_node()
    _, feed = following(node)
    for number in range(3 * CHUNK_RECORDS):
        post(node, str(number))
    places = [chunk.position.seq for chunk in iter(feed.next_chunk, None)]
    assert places[-1] == 3 * CHUNK_RECORDS
    assert all(before < after for before, after in pairwise(places))
