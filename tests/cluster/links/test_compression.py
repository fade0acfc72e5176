"""Compressed frames: who gets them, and what a bad one costs."""

import struct
import tracemalloc
import zlib
from random import Random

import pytest
import trio

from cluster.links.frames import FRAMES_MAX
from cluster.links.outbox import Outbox
from cluster.links.pushes import PushFrames
from cluster.protocol.codec import (
    COMPRESSED,
    FRAME_BYTES_MAX,
    FrameError,
    FrameReader,
    compress,
    encode,
    encode_push,
)
from cluster.protocol.messages import ZLIB_FEATURE, Fetch, Gone, Page, Push, Want, WireRecord
from tests.cluster.links.fakes import FakeReplica, record
from tests.cluster.peer import ScriptedPeer, config, running, until
from validator import RAW_BYTES_MAX, sign

PLAIN = encode_push([record(1, 5_000)])
BODY = zlib.compress(PLAIN[6:])
BAD_BODIES = {
    "bomb": zlib.compress(bytes(16 * FRAME_BYTES_MAX), 1),
    "cut off": BODY[:-1],
    "wrong checksum": BODY[:-1] + bytes([BODY[-1] ^ 1]),
    "trailing bytes": BODY + b"x",
    "not compressed": PLAIN[6:],
}


def flagged(body):
    return struct.pack(">IBB", len(body) + 2, PLAIN[4], PLAIN[5] | COMPRESSED) + body


def reader():
    made = FrameReader()
    made.takes_compressed = True
    return made


def test_the_largest_records_unpack_one_at_a_time():
    largest = record(1, RAW_BYTES_MAX)
    frames = reader()

    [push] = frames.feed(compress(encode_push([largest])) * 3, FRAMES_MAX)

    assert push.records[0].raw == largest.raw
    assert frames.left


def test_a_frame_never_grows():
    noise = encode(Gone(Random(1).randbytes(3_200)))

    assert compress(noise) == noise


@pytest.mark.parametrize("is_idle", [True, False])
def test_a_batch_for_many_links_is_compressed_only_for_those_that_take_it(is_idle):
    batch = [record(1, 50_000)]
    plain = encode_push(batch)
    frames = PushFrames(batch, b"", 0)

    for compresses in (True, False, True):
        [frame] = frames.for_link(is_idle=is_idle, compresses=compresses)
        assert frame.data == (compress(plain) if compresses else plain)


def test_waiting_pushes_are_compressed_together_for_each_origin():
    """A receiver may trust the mesh's checksum only if it holds for all records of the frame."""
    first, second = b"a" * 16, b"b" * 16
    outbox = Outbox(FakeReplica([]))
    outbox.compresses = True
    for number, (origin, mesh) in enumerate([(first, 7), (second, 7), (first, 7), (second, 8)]):
        [frame] = PushFrames([record(number, 1_000)], origin, mesh).for_link(is_idle=False, compresses=True)
        outbox.push(frame.data, frame.digests)
    written = outbox.next_write()

    pushes = [(push.origin, push.mesh, [int(r.id) for r in push.records]) for push in reader().feed(written)]
    assert pushes == [(first, 7, [0, 2]), (second, 0, [1, 3])]
    assert len(written) < 1_000
    assert outbox.queued_bytes == 0


def test_a_bomb_is_not_unpacked_whole():
    tracemalloc.start()
    try:
        with pytest.raises(FrameError, match="unpacks to more than"):
            list(reader().feed(flagged(BAD_BODIES["bomb"])))
        assert tracemalloc.get_traced_memory()[1] < 3 * FRAME_BYTES_MAX
    finally:
        tracemalloc.stop()


def test_nothing_is_unpacked_before_the_handshake_allows_it():
    with pytest.raises(FrameError, match="malformed Push"):
        list(FrameReader().feed(flagged(BODY)))


@pytest.mark.parametrize("kind", BAD_BODIES)
async def test_a_bad_frame_ends_only_its_link(kind):
    async with running(config()) as node:
        good, bad = await ScriptedPeer.connect(node), await ScriptedPeer.connect(node)
        await good.link(node, 1, features=[ZLIB_FEATURE])
        await bad.link(node, 2, features=[ZLIB_FEATURE])
        await bad.stream.send_all(flagged(BAD_BODIES[kind]))
        while await bad.receive() is not None:
            pass
        text = "x" * 5_000
        await good.stream.send_all(
            compress(encode(Push([WireRecord("a", text, sign(text), node.wall_ms())])))
        )

        await until(lambda: bool(node.page(b"", 9)), "the other link carries a record")
        assert [each.raw for each in node.page(b"", 9)] == [text]


async def next_flags(peer, kind):
    """Return the flags of the next frame with a message of this kind."""
    while True:
        frame = b""
        while lacking := 4 + (int.from_bytes(frame[:4]) if len(frame) >= 4 else 0) - len(frame):
            part = await peer.stream.receive_some(lacking)
            assert part, "the node has closed the link"
            frame += part
        if isinstance(next(reader().feed(frame)), kind):
            return frame[5]


@pytest.mark.parametrize(
    ("local_rtt_s", "features", "setting", "flag"),
    [
        (0, [ZLIB_FEATURE], "auto", COMPRESSED),
        (60, [ZLIB_FEATURE], "auto", 0),
        (0, [], "auto", 0),
        (0, [ZLIB_FEATURE], "off", 0),
    ],
    ids=["slow link", "local link", "turned off at the peer", "turned off"],
)
async def test_pushes_answers_and_pages_are_compressed(monkeypatch, local_rtt_s, features, setting, flag):
    monkeypatch.setattr("cluster.membership.peers.LOCAL_RTT_S_MAX", local_rtt_s)
    monkeypatch.setattr("cluster.membership.peers.CROWDED_RTT_S", 60)
    async with running(config(("compression", setting))) as node:
        peer = await ScriptedPeer.connect(node)
        theirs = await peer.link(node, features=features)
        await until(lambda: bool(node.cluster.links), "the peer is linked")
        assert (ZLIB_FEATURE in theirs.features) == (setting == "auto")

        with trio.fail_after(60):
            node.submit("a", "x" * 5_000, None)
            assert await next_flags(peer, Push) & COMPRESSED == flag
            await peer.send(Want(node.page(b"", 1)[0].digest))
            assert await next_flags(peer, Push) & COMPRESSED == flag
            await peer.send(Fetch(b""))
            assert await next_flags(peer, Page) & COMPRESSED == flag
