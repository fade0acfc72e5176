"""Large frames are read in place, however the bytes arrive, with and without TLS."""

import os
import socket
import time

import pytest
import trio

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from cluster.links.encryption import LinkSecurity
from cluster.links.frames import FRAMES_MAX, FrameStream
from cluster.links.transport import LinkError
from cluster.protocol.codec import encode
from cluster.protocol.messages import ChunkAnswer
from tests.files import MIB, noise


def channels():
    security = LinkSecurity("test", [ClusterKey(os.urandom(SECRET_BYTES))], lambda: int(time.time() * 1000))
    ours, theirs = security.channel(dialled=True), security.channel(dialled=False)
    for _ in range(3):
        ours.advance(theirs.outgoing())
        theirs.advance(ours.outgoing())
    return ours, theirs


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize("step", [5_003, 9 * MIB])
def test_answers_of_all_sizes_arrive_and_a_cut_one_does_not(is_encrypted, step):
    sizes = [MIB, 3, 200_000, MIB, MIB - 1, *[1] * (FRAMES_MAX + 1)]
    answers = [ChunkAnswer(number, noise(size, number)) for number, size in enumerate(sizes)]
    ours, theirs = channels() if is_encrypted else (None, None)
    data = b"".join(map(encode, answers)) + encode(answers[0])[:-1]
    data = theirs.seal(data) if theirs else data

    async def send(stream):
        async with stream:
            for start in range(0, len(data), step):
                await stream.send_all(data[start : start + step])

    async def main():
        near, far = (trio.SocketStream(trio.socket.from_stdlib_socket(s)) for s in socket.socketpair())
        frames = FrameStream(near, ours)
        frames.allow_large_frames()
        async with near, trio.open_nursery() as nursery:
            nursery.start_soon(send, far)
            assert [await frames.receive_bulk(60) for _ in answers] == answers
            with pytest.raises(LinkError, match="closed"):
                await frames.receive_bulk(60)

    trio.run(main)
