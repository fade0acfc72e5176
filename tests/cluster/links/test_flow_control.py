"""Flow control: which peers are behind, and when a batch waits for them."""

import tracemalloc
from itertools import pairwise

import msgspec
import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from api.openapi.declare import NDJSON
from api.publish import SLICE_LINES
from api.routes.posting import answer_post
from cluster.links.flow_control import (
    ACK_BYTES,
    ACK_RECORDS,
    BATCH_WAIT_S_MAX,
    BEHIND_BYTES,
    BEHIND_RECORDS,
    Backpressure,
    ReceiveWindow,
    SendWindow,
    too_many_behind,
)
from cluster.protocol.messages import Ack, Ping, Pong, Push, WireRecord
from tests.cluster.peer import ScriptedPeer, config, running, until

LARGE = 8_000
"""Bytes of a record's text."""

LARGE_LINES = 2_000
"""With two batches of this many large records, the kernel's buffers and an outbox are full."""


def records(count: int, raw_bytes: int = 1) -> list[WireRecord]:
    return [WireRecord(str(n), "x" * raw_bytes, "", n) for n in range(count)]


def behind() -> SendWindow:
    """Return the window of a peer that is one record behind its limit."""
    window = SendWindow()
    window.pushed(BEHIND_RECORDS + 1, 0)
    return window


def test_a_peer_is_behind_above_its_bound_of_records_until_it_acknowledges_some() -> None:
    window = SendWindow()
    window.pushed(BEHIND_RECORDS, 0)
    at_the_bound = window.behind
    window.pushed(1, 0)
    above = window.behind
    window.acked(1)

    assert (at_the_bound, above, window.behind) == (False, True, False)


def test_a_peer_is_behind_above_its_bound_of_bytes_until_it_acknowledges_a_frame() -> None:
    """A few large records can take as long as many small ones. Only a whole acknowledged frame counts."""
    window = SendWindow()
    window.pushed(2, BEHIND_BYTES)
    at_the_bound = window.behind
    window.pushed(2, 1)
    above = window.behind
    window.acked(1)
    half_a_frame = window.behind
    window.acked(2)

    assert (at_the_bound, above, half_a_frame, window.behind) == (False, True, True, False)


def test_posts_do_not_wait_for_a_silent_peer_again() -> None:
    """Posts wait for a silent peer only once. When it acknowledges something, they wait for it again."""
    window = behind()
    window.pushed(BEHIND_RECORDS, 0)
    window.give_up()
    given_up = window.behind
    window.acked(1)

    assert (given_up, window.behind) == (False, True)


@pytest.mark.heavy
def test_a_peer_that_never_acknowledges_needs_little_memory() -> None:
    """If a peer never acknowledges anything, the node must not remember every record that it sent to this
    peer.
    """
    window = SendWindow()
    tracemalloc.start()
    for _ in range(100_000):
        window.pushed(1, 100)
    held_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    before = window.behind
    acked = window.acked(100_000)

    assert held_bytes < 1_000_000
    assert (before, acked, window.behind) == (True, True, False)


@pytest.mark.parametrize("absurd", [-1, 4, 11])
def test_an_impossible_acknowledgement_is_refused(absurd: int) -> None:
    window = SendWindow()
    window.pushed(10, 100)

    assert window.acked(5)
    assert not window.acked(absurd)
    assert window.acked(10)


def test_a_receiver_acknowledges_many_records_together() -> None:
    """Each acknowledgement contains the total so far. A single record does not cause one."""
    window = ReceiveWindow()

    assert window.admitted(records(ACK_RECORDS - 1)) == 0
    assert window.admitted(records(1)) == ACK_RECORDS
    assert window.admitted(records(1)) == 0
    assert window.admitted(records(ACK_RECORDS)) == 2 * ACK_RECORDS + 1


def test_a_receiver_acknowledges_a_few_large_records() -> None:
    """A sender may be waiting because of a few large records."""
    window = ReceiveWindow()

    assert window.admitted(records(1, ACK_BYTES - 1)) == 0
    assert window.admitted(records(1)) == 2


def test_a_receiver_acknowledges_long_before_its_sender_waits() -> None:
    """Otherwise the sender could wait for an acknowledgement while the receiver waits for more records."""
    assert 2 * ACK_RECORDS <= BEHIND_RECORDS
    assert 2 * ACK_BYTES <= BEHIND_BYTES


def test_sender_and_receiver_both_count_bytes() -> None:
    """Sender and receiver both count bytes, not characters. So a sender that waits always gets an
    acknowledgement.
    """
    sender, receiver = SendWindow(), ReceiveWindow()
    largest_pushed = [WireRecord("id", "\N{FIRE}" * (16 * 1024 - 1), "", 1)]
    while not (pushed := receiver.admitted(largest_pushed)):
        sender.pushed(1, 4 * len(largest_pushed[0].raw) + 100)
        assert not sender.behind

    assert pushed == 2


@pytest.mark.parametrize(
    ("slow", "peers", "wait"),
    [(0, 0, False), (0, 1, False), (1, 1, True), (1, 2, True), (1, 4, False), (2, 9, False), (3, 9, True)],
)
def test_a_batch_waits_when_more_than_a_quarter_of_the_peers_are_behind(
    slow: int, peers: int, *, wait: bool
) -> None:
    """One slow peer of four delays nobody. But if it is the only peer, posts wait for it."""
    windows = [behind() for _ in range(slow)] + [SendWindow() for _ in range(peers - slow)]

    assert too_many_behind(windows) is wait


# --- waiting --------------------------------------------------------------------------------------------


async def test_one_slow_peer_of_four_does_not_delay_a_batch(mock_clock: MockClock) -> None:
    """Time stands still here, so a call that had to wait would never return."""
    windows = [behind(), SendWindow(), SendWindow(), SendWindow()]
    await Backpressure(lambda: windows).wait_for_peers()


async def test_a_batch_waits_for_silent_peers_once(autojump_clock: MockClock) -> None:
    """Later slices wait for them again only after they have acknowledged something."""
    window = behind()
    backpressure, times = Backpressure(lambda: [window]), [trio.current_time()]
    for _ in range(3):
        await backpressure.wait_for_peers()
        times.append(trio.current_time())
    assert [round(after - before, 3) for before, after in pairwise(times)] == [BATCH_WAIT_S_MAX, 0, 0]


async def test_every_waiting_batch_goes_on_when_a_peer_has_caught_up(mock_clock: MockClock) -> None:
    """Time stands still here, so only the acknowledgement can end the wait."""
    window = behind()
    backpressure = Backpressure(lambda: [window])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(backpressure.wait_for_peers)
        nursery.start_soon(backpressure.wait_for_peers)
        await wait_all_tasks_blocked()
        assert len(nursery.child_tasks) == 2
        window.acked(BEHIND_RECORDS)


# --- with a node ----------------------------------------------------------------------------------------


def batch(name: str, raw_bytes: int, lines: int) -> bytes:
    raw = "x" * raw_bytes
    return b"\n".join(msgspec.json.encode({"id": f"{name}{n}", "raw": raw}) for n in range(lines))


async def read(peer: ScriptedPeer, ids: set[str]) -> None:
    """Read everything, note the ids of pushed records, and acknowledge them."""
    window = ReceiveWindow()
    while (message := await peer.receive()) is not None:
        if isinstance(message, Push):
            ids.update(r.id for r in message.records)
            if pushed := window.admitted(message.records):
                await peer.send(Ack(pushed))
        if isinstance(message, Ping):
            await peer.send(Pong(message.seq, message.wall_ms, 0, 0, message.fingerprint))


@pytest.mark.heavy
async def test_a_batch_is_posted_no_faster_than_the_peers_can_store_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The batch is four times as large as the outbox. Every record is pushed, none is only announced."""
    # Otherwise a short stall of this process makes the peer count as silent.
    monkeypatch.setattr("cluster.links.flow_control.BATCH_WAIT_S_MAX", 5.0)
    async with running(config()) as node, trio.open_nursery() as nursery:
        ids = set[str]()
        nursery.start_soon(read, await ScriptedPeer.linked(node), ids)
        await answer_post(node, batch("a", LARGE, LARGE_LINES), NDJSON)
        await until(lambda: len(ids) == LARGE_LINES, "the peer has all records")

        assert node.cluster.engine.totals()["degraded_total"] == 0
        nursery.cancel_scope.cancel()


async def test_a_batch_waits_for_admitted_records_not_for_written_bytes() -> None:
    """The kernel accepts all the bytes at once, but the peer acknowledges nothing."""
    async with running(config()) as node:
        await ScriptedPeer.linked(node)
        begin_s = trio.current_time()
        await answer_post(node, batch("a", 1, 15 * SLICE_LINES), NDJSON)

        assert trio.current_time() - begin_s >= BATCH_WAIT_S_MAX
        assert node.cluster.status().totals["outbox_bytes"] == 0, "the kernel has accepted everything"


async def test_an_impossible_acknowledgement_ends_the_link() -> None:
    """The peer acknowledges records that it was never sent."""
    async with running(config()) as node:
        peer = await ScriptedPeer.linked(node)
        await peer.send(Ack(1))
        await until(lambda: not node.cluster.links, "the link is closed")
