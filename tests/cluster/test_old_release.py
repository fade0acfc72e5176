"""Release 0.1.0 speaks protocol 1, which knows neither labels nor tombstones. It must never get either."""

import time

from cluster.protocol.messages import Bye, IHave, Message, Ping, Pong, Push, WireRecord
from node.admission import PostedRecord, Submission
from node.node import Node
from tests.cluster.peer import ScriptedPeer, config, hello, running, until
from validator import sign

OLD = {"protocol_max": 1, "name": "attic", "version": "0.1.0"}
LABELLED = PostedRecord("hello", "labelled", attributes={"title": "Door"})


def reason(submission: Submission) -> str:
    """Return the code and the text of a refusal."""
    return "" if submission.verdict is None else f"{submission.verdict.code}: {submission.verdict.reason}"


async def heard(peer: ScriptedPeer) -> Message | None:
    """Return the next message about records, or the last one. Answers pings while it waits."""
    while not isinstance(message := await peer.receive(), Push | IHave | Bye | None):
        if isinstance(message, Ping):
            await peer.send(Pong(message.seq, message.wall_ms, 0, 0, message.fingerprint))
    return message


async def link(node: Node, number: int, **changes: object) -> ScriptedPeer:
    peer = await ScriptedPeer.connect(node)
    await peer.link(node, number, **changes)
    await until(lambda: len(node.cluster.links) == number, "the peer is linked")
    return peer


async def test_beside_an_old_release_only_plain_records_are_accepted() -> None:
    """The client learns which node to update. The old node gets plain records as before."""
    async with running(config()) as node:
        old = await link(node, 1, **OLD)
        for refused in (node.submit_many([LABELLED])[0], node.retract("plain")):
            assert reason(refused).startswith("old-peer: attic runs 0.1.0, which knows neither attributes")
        node.submit("plain", "hello", None)
        push = await heard(old)
        assert isinstance(push, Push)
        assert [r.id for r in push.records] == ["plain"]


async def test_a_label_from_elsewhere_ends_the_link_to_an_old_release() -> None:
    """The old node is told why, and gets nothing of the record. Its next attempts are refused, too."""
    async with running(config()) as node:
        old = await link(node, 1, **OLD)
        new = await link(node, 2)
        now_ms = time.time_ns() // 1_000_000
        await new.send(
            Push([WireRecord("a", "hello", sign("hello"), now_ms, "title: Door\n")], bytes(15) + b"\2")
        )
        bye = await heard(old)
        assert isinstance(bye, Bye)
        assert bye.code == "version"
        assert "upgrade" in bye.reason
        await until(lambda: list(node.cluster.links) == [hello(node, 2).node_id], "the old peer is gone")
        assert reason(node.submit_many([LABELLED])[0]) == ""

        again = await ScriptedPeer.connect(node)
        await again.send(hello(node, 1, **OLD))
        refusal = await again.receive()
        assert isinstance(refusal, Bye)
        assert "the protocol versions do not match (1 to 1 and 2 to 2)" in refusal.reason
