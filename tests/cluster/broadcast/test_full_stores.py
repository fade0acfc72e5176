"""Test how a node says that its store is full, and what its peers send it then."""

from random import Random

import pytest

from cluster.broadcast.full_stores import CHECK_S, STEP_RECORDS, FullStores
from cluster.broadcast.pull import Pull
from cluster.membership.agreement import Agreement
from cluster.protocol.engine_io import Now, PushRecords, Send
from cluster.protocol.messages import FACTS, Full, IHave, Offer, Prune, Want
from cluster.sync.reconciliation import STABLE_AGE_MS, Reconciliation
from tests.cluster.broadcast.views import FIRST, ME, SECOND, A, B, View, digest, named, pushed

TTL_S = 600
BULK, TOMBSTONE, ALARM = digest(1), digest(2), digest(3)


class Node(View):
    def __init__(self):
        super().__init__("M-A M-B")
        self.store.urgent = {TOMBSTONE, ALARM}
        self.reconciliation = Reconciliation(
            self.peers, self.store, Pull(self.peers), self.topology, Random(1), ttl_ms=1, sync_interval_s=20
        )
        self.full_stores = FullStores(self.peers, self.store, self.reconciliation, TTL_S * 1000)

    def fill_up(self):
        """Drop a peer's record at the store's limit."""
        self.store.full = True
        return self.full_stores.dropped(self.now)

    def hear(self, peer, message):
        self.full_stores.received(peer, message, self.now)

    @property
    def deadline_s(self):
        return self.full_stores.deadline_s

    def tick(self):
        return self.full_stores.tick(self.now)


def offered(effects):
    return named(effects, Offer)


# --- this node is full ----------------------------------------------------------------------------------


def test_a_node_tells_its_peers_once_that_it_is_full_and_once_that_it_has_room_again():
    node = Node()
    assert node.fill_up() == [Send(A, Full(True)), Send(B, Full(True))]
    assert node.fill_up() + node.wait(10) == []

    node.store.full = False
    assert node.wait(CHECK_S) == [Send(A, Full(False)), Send(B, Full(False))]
    assert node.wait(10) == []


def test_a_node_that_drops_a_record_below_its_limit_does_not_call_itself_full():
    """For example, the record was larger than the room that is left."""
    node = Node()

    assert node.full_stores.dropped(node.now) + node.wait(10) == []
    assert node.full_stores.lacks_records


def test_a_new_peer_is_told_only_if_the_node_is_full():
    node = Node()
    assert node.full_stores.link_up(A) == []
    node.fill_up()
    assert node.full_stores.link_up(A) == [Send(A, Full(True))]


def test_a_full_node_requests_the_offered_records_that_it_lacks():
    node = Node()
    node.store.add(FIRST)
    node.fill_up()

    assert node.full_stores.offered(A, Offer(FIRST + SECOND)) == [Send(A, Want(SECOND))]
    assert node.full_stores.offered(A, Offer(FIRST)) == []


def node_with_room_again():
    """Return a node that was full for a minute, until now."""
    node = Node()
    assert not node.full_stores.lacks_records
    node.fill_up()
    node.wait(60)
    node.store.full = False
    return node


@pytest.mark.parametrize(
    ("agreed_after_s", "full_peers", "lacks_records"),
    [
        ({A: 10, B: 10}, [], False),
        ({A: 10}, [], True),
        ({A: 10, B: -10}, [], True),
        ({A: 10, B: 1.5}, [], True),
        ({A: 10}, [B], False),
        ({A: 10, B: 10}, [A, B], True),
    ],
    ids=[
        "all peers have agreed",
        "one has never agreed",
        "one agreed while the node was full",
        "one agreed too soon to compare the last records",
        "only a full peer differs",
        "only full peers have agreed",
    ],
)
def test_a_node_that_was_full_lacks_records_until_it_agrees_with_all_peers_that_have_room(
    agreed_after_s, full_peers, lacks_records
):
    node = node_with_room_again()
    for peer in full_peers:
        node.hear(peer, Full(True))
    room_s = node.now.s
    node.wait(10)
    for peer, after_s in agreed_after_s.items():
        pinged = Now(room_s + after_s, 1_000_000)
        window_ms = (0, pinged.wall_ms - STABLE_AGE_MS)
        node.peers[peer].agreement = Agreement.of(0, window_ms, pinged.s, 0, pinged)
    node.wait(10)

    assert node.full_stores.lacks_records is lacks_records


def test_a_node_that_was_full_lacks_nothing_once_all_that_it_missed_has_expired():
    node = node_with_room_again()
    node.wait(TTL_S - 10)
    assert node.full_stores.lacks_records

    node.wait(20)
    assert not node.full_stores.lacks_records
    assert node.deadline_s is None


# --- a peer is full -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("records", "expected"),
    [([BULK, TOMBSTONE], {A: [TOMBSTONE], B: [BULK, TOMBSTONE]}), ([BULK], {B: [BULK]})],
)
def test_a_full_peer_is_pushed_no_bulk_but_all_other_records(records, expected):
    node = Node()
    node.hear(A, Full(True))

    assert pushed(node.full_stores.without_bulk([PushRecords([A, B], records, ME)])) == expected


@pytest.mark.parametrize(
    ("effect", "is_kept"),
    [
        (Send(A, IHave(ME, BULK)), False),
        (PushRecords([A], [BULK], ME), False),
        (Send(A, IHave(FACTS, digest(9))), True),
        (Send(A, Prune(ME)), True),
        (Send(B, IHave(ME, BULK)), True),
        (PushRecords([B], [BULK], ME), True),
    ],
    ids=["IHAVE", "push", "member facts", "other message", "IHAVE to another", "push to another"],
)
def test_a_full_peer_is_spared_only_bulk_and_announcements_of_records(effect, is_kept):
    node = Node()
    node.hear(A, Full(True))

    assert node.full_stores.without_bulk([effect]) == ([effect] if is_kept else [])


def test_a_peer_that_has_room_again_is_pushed_everything_and_offered_nothing():
    node, push = Node(), PushRecords([A, B], [BULK], ME)
    node.hear(A, Full(True))
    node.hear(A, Full(False))
    node.store.add(TOMBSTONE)

    assert node.full_stores.without_bulk([push]) == [push]
    assert node.wait(10) == []


def test_each_full_peer_is_offered_each_record_that_is_not_bulk_once():
    node = Node()
    node.store.add(BULK, TOMBSTONE)
    node.hear(A, Full(True))
    assert offered(node.wait(10)) == {A: [TOMBSTONE]}

    node.store.add(ALARM)
    node.hear(B, Full(True))
    assert offered(node.wait(10)) == {A: [ALARM], B: [TOMBSTONE, ALARM]}


def test_the_offers_are_repeated_on_a_new_link():
    node = Node()
    node.store.add(TOMBSTONE)
    node.hear(A, Full(True))
    node.wait(10)
    node.reconciliation.link_down(A, node.now)
    node.full_stores.link_down(A)
    node.hear(A, Full(True))

    assert offered(node.wait(10)) == {A: [TOMBSTONE]}


def test_a_large_store_is_searched_in_steps_that_follow_each_other_quickly():
    node = Node()
    node.store.add(*(digest(100 + number) for number in range(5 * STEP_RECORDS)), TOMBSTONE)
    node.hear(A, Full(True))

    assert node.wait(0) == []
    assert node.wait(CHECK_S) == [Send(A, Offer(TOMBSTONE))]
