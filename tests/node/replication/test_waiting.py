"""Clients that wait until other nodes hold their record: how many may wait, and for how long."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from cluster.broadcast.confirmations import Confirmations
from cluster.protocol.engine_io import Now, Tick, WaitStarted
from cluster.protocol.messages import CONFIRM_DIGESTS_MAX, Held
from cluster.quorum import QuorumQueries
from node.node import Node
from node.replication.waiting import AWAITED_RECORDS_MAX, Histogram, TooManyWaiters, Waiters
from node.settings.config import load
from node.settings.sources import gather


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    """Return a ready node that looks for no peers."""
    none = tmp_path / "none.toml"
    none.touch()
    node = Node(replace(load(gather({"multicast": ["off"]}, {}, none)), waits_to_be_found=False))
    node.cluster.feed(Tick())
    return node


def store(node: Node, count: int) -> list[bytes]:
    """Post records and return their digests."""
    records = [node.submit(f"{n}", "raw", None).record for n in range(count)]
    return [r.digest for r in records if r is not None]


async def test_clients_wait_for_so_many_records_and_the_next_is_refused(node: Node) -> None:
    """The number of records for which clients may wait is limited.

    When a client stops waiting, its place is free.
    """
    with node.waiters.begin(AWAITED_RECORDS_MAX, None, 1):
        with pytest.raises(TooManyWaiters):
            node.waiters.begin(1, None, 1)
        assert node.waiters.waiting_records == AWAITED_RECORDS_MAX
    with node.waiters.begin(1, None, 1):
        assert node.waiters.waiting_records == 1
    assert node.waiters.waiting_records == 0


async def test_peers_are_asked_about_many_records_in_several_messages(node: Node) -> None:
    """The node asks its peers about many records in several messages.

    A node without peers has the answer at once. Afterwards nothing stays in memory, even after an error.
    """
    digests = store(node, 2 * CONFIRM_DIGESTS_MAX + 1)
    with suppress(RuntimeError), node.waiters.begin(len(digests), None, 60) as waiter:
        waiter.ask(digests)
        assert len(node.cluster.engine.confirmations) == 3
        await waiter.wait()
        assert {(r.ok, r.of) for r in waiter.reaches().values()} == {(1, 1)}
        assert len(waiter.reaches()) == len(digests)
        raise RuntimeError
    assert len(node.cluster.engine.confirmations) == 0
    assert node.waiters.by_question == {}


async def test_a_batch_names_the_lost_nodes_once(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type(node.cluster), "lost", ["birch"])
    digests = store(node, 3)
    with node.waiters.begin(len(digests), None, 60) as waiter:
        waiter.ask(digests)
        assert [reach.lost for reach in waiter.reaches().values()] == [["birch"], [], []]


async def test_a_record_that_is_not_held_any_more_is_not_waited_for(
    node: Node, autojump_clock: trio.testing.MockClock
) -> None:
    """A record that this node does not hold cannot reach others, so the answer is 0 nodes, at once."""
    with node.waiters.begin(1, 5, 60) as waiter:
        waiter.ask([b"never held".ljust(32)])
        await waiter.wait()
        ((_, reach),) = waiter.reaches().items()
    assert trio.current_time() < 1
    assert (reach.ok, waiter.falls_short(reach)) == (0, True)


def test_a_histogram_bound_includes_the_value_itself() -> None:
    """A value that equals the limit of a histogram bucket belongs to this bucket, as in Prometheus."""
    seen = Histogram((0.1, 1.0))
    for seconds in (0.05, 0.1, 0.5, 7):
        seen.observe(seconds)
    assert seen.counts == [2, 1, 1]
    assert seen.sum == pytest.approx(7.65)


@pytest.mark.parametrize(
    ("wanted", "timeout_s", "is_one_named"), [(2, 5, False), (None, 6, False), (None, 6, True)]
)
async def test_a_goodbye_fails_no_wait_on_a_slow_tree(
    wanted, timeout_s, is_one_named, autojump_clock
) -> None:
    """An answer takes 4.5 s. A wait for 2 nodes has no time to ask anew, and a wait for all must.

    It still waits for a node that only an answer to its first question has named.
    """
    own, peer, far = (bytes([n]) * 16 for n in range(3))
    stopped = set()
    holdings = SimpleNamespace(has=lambda digest: True)
    confirmations = Confirmations(
        own, [peer], holdings, None, lambda: frozenset({own, peer, far} - stopped), stopped.__contains__
    )

    def now():
        return Now(trio.current_time(), 0)

    async def answer(number):
        await trio.sleep(4.5)
        confirmations.held(peer, Held(own, number, [1]), now())
        quorum.on_counts(number)

    def feed(event):
        if isinstance(event, WaitStarted):
            confirmations.ask(event, 2, now(), onward=True)
            nursery.start_soon(answer, event.number)
        else:
            confirmations.forget(event.number)

    quorum = QuorumQueries(SimpleNamespace(confirmations=confirmations), feed)
    waiters = Waiters(SimpleNamespace(quorum=quorum, links={}), now)
    async with trio.open_nursery() as nursery:
        with waiters.begin(1, wanted, timeout_s) as waiter:
            waiter.ask([b"digest"])
            if is_one_named:
                confirmations.held(peer, Held(own, 1, [0], linked=b"n" * 16), now())
            stopped.add(far)
            await waiter.wait()
    assert waiter.satisfied is not is_one_named
