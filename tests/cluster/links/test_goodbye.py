"""How long a link waits for its peer after the goodbye, in virtual time."""

import socket

import trio

from cluster.links.frames import FrameStream
from cluster.links.link import BYE_TIMEOUT_S, Link
from cluster.protocol.codec import FrameReader
from cluster.protocol.messages import Bye
from tests.cluster.links.fakes import HELLO, FakeReplica, ignore


async def test_a_peer_that_does_not_close_is_left_at_the_limit(autojump_clock):
    ours, theirs = socket.socketpair()  # it delivers within the call, so the clock cannot jump too early
    with ours, theirs:
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(ours))
        link = Link(FrameStream(stream, None), HELLO, HELLO, "a:1", dialled=True, replica=FakeReplica([]))
        link.close("leaving", "the node stops", drain=True)
        with trio.fail_after(60):
            await link.run(ignore)
        assert trio.current_time() == BYE_TIMEOUT_S
        assert [type(message) for message in FrameReader().feed(theirs.recv(1000))] == [Bye]
