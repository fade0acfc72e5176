"""Test what several engines do together, in simulated time: find each other, spread records and repair
losses.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.protocol.engine_io import MessageReceived, Now, OutboxFull, Tick
from cluster.protocol.messages import FORGET_ON_STOP_FEATURE, Member, Peers, Push, Want, WireRecord
from cluster.service import LEAVING
from storage import StoreLimits
from tests.cluster.engine.meshes import is_push, make
from tests.fakes.mesh import HOUR_MS, Mesh, MeshNode


@pytest.mark.parametrize("count", [2, 3, 10, pytest.param(40, marks=pytest.mark.heavy)])
def test_nodes_that_hear_each_others_beacons_link_within_three_seconds(count: int) -> None:
    mesh = Mesh()
    for number in range(1, count + 1):
        mesh.add(number)

    assert mesh.run_until(mesh.linked, 3 if count < 40 else 20) < 20


def test_one_join_address_is_enough_to_find_all_nodes() -> None:
    mesh = Mesh(multicast=False)
    first = mesh.add(5)
    for number in (9, 3, 7, 1):
        mesh.add(number, join=(first.address,))

    mesh.run_until(mesh.linked, 5)


def test_two_nodes_that_dial_each_other_keep_one_link() -> None:
    """Each has the other as its join address. In the end both use the same single connection."""
    mesh = Mesh(multicast=False)
    a = mesh.add(1, join=("10.0.0.1:10001",))
    b = mesh.add(2, join=("10.0.0.1:10000",))
    mesh.run_until(mesh.linked, 5)
    mesh.run(5)

    assert a.links[b.node_id].peer_end is b.links[a.node_id]
    assert a.engine.membership.peers[b.node_id].dialled != b.engine.membership.peers[a.node_id].dialled


def set_forget_on_stop(node: MeshNode) -> None:
    hello = node.hello
    node.hello = lambda: replace(hello(), features=[*hello().features, FORGET_ON_STOP_FEATURE])


@pytest.mark.parametrize("late_s", [0.002, 5])
@pytest.mark.parametrize("told", ["its peer", "another node"])
def test_a_late_introduction_does_not_bring_back_a_node_with_forget_on_stop(told, late_s) -> None:
    mesh = Mesh(multicast=False)
    home = mesh.add(1)
    other, script = (mesh.add(number, join=(home.address,)) for number in (2, 3))
    mesh.cut.add(frozenset((other.node_id, script.node_id)))
    set_forget_on_stop(script)
    mesh.run(5)
    script.crash(power=True)
    mesh.disconnect(script, home.node_id, LEAVING)
    mesh.run(late_s)

    receiver, sender = (home, other) if told == "its peer" else (other, home)
    receiver.feed(MessageReceived(sender.node_id, Peers([Member(script.node_id, script.address)])))
    mesh.run(5)

    for node in (home, other):
        assert (node.engine.hyparview.lost, node.engine.roster.departed) == ([], {})


def test_a_late_entry_does_not_bring_back_a_node_with_forget_on_stop() -> None:
    """Two scripts stop together, so the second never repeats the goodbye of the first."""
    mesh = Mesh(multicast=False)
    home = mesh.add(1)
    second = mesh.add(2, join=(home.address,))
    set_forget_on_stop(second)
    mesh.run(1)
    mesh.lose = lambda sender, peer, frame: (sender, peer) == (second, home.node_id)
    first = mesh.add(3, join=(home.address,))
    set_forget_on_stop(first)
    mesh.run(1)
    late = second.engine.topology.entries[second.node_id]

    first.crash(power=True)
    mesh.disconnect(first, home.node_id, LEAVING)
    mesh.run(0.1)
    home.feed(MessageReceived(second.node_id, late))
    assert first.node_id in home.engine.roster.present
    mesh.run(0.1)
    second.crash(power=True)
    mesh.disconnect(second, home.node_id, LEAVING)
    mesh.run(5)

    assert (home.engine.hyparview.lost, home.engine.roster.departed) == ([], {})


def test_a_node_that_joins_itself_dials_itself_once() -> None:
    mesh = Mesh(multicast=False)
    node = mesh.add(1, join=("10.0.0.1:10000",))
    mesh.run(120)

    assert len(node.dialled) == 1


@pytest.mark.heavy
def test_every_node_gets_a_record_once_and_directly() -> None:
    mesh = make(10)
    before = [n.payloads_in for n in mesh.nodes]
    mesh.nodes[4].post("hello", "id")

    assert mesh.run_until(mesh.equal, 1) <= 0.0011
    mesh.run(3)
    assert [n.payloads_in - b for n, b in zip(mesh.nodes, before, strict=True)] == [1] * 4 + [0] + [1] * 5


def test_a_large_record_is_announced_and_pulled_once() -> None:
    mesh = make(6)
    mesh.nodes[0].post("x" * 200_000, "large")
    mesh.run_until(mesh.equal, 1)

    assert all(n.payloads_in == 1 for n in mesh.nodes[1:])


def test_one_dns_name_joins_the_parts_of_a_cluster() -> None:
    """The name has the addresses of all nodes. A node that is linked with one of them must still try the
    others.
    """
    mesh = Mesh(multicast=False)
    mesh.names["all:7946"] = [f"10.0.0.1:{10_000 + n}" for n in range(4)]
    one, other = ([n.to_bytes(16, "big") for n in part] for part in ((1, 2), (3, 4)))
    mesh.cut |= {frozenset((a, b)) for a in one for b in other}
    for number in range(1, 5):
        mesh.add(number, join=("all:7946",))
    mesh.run(120)
    assert [len(n.links) for n in mesh.nodes] == [1] * 4

    mesh.cut.clear()
    mesh.nodes[0].post("hello", "id")
    mesh.run_until(mesh.linked, 31)
    mesh.run_until(mesh.equal, 31)


def test_a_second_address_of_a_peer_is_not_tried_again() -> None:
    """The peer refuses the second connection and sends its id. So the node knows that both addresses belong
    to the same peer.
    """
    mesh = Mesh(multicast=False)
    mesh.aliases["10.0.0.9:10001"] = "10.0.0.1:10001"
    higher = mesh.add(2, join=("10.0.0.9:10001",))
    mesh.run(1)
    lower = mesh.add(1, join=("10.0.0.1:10000",))
    mesh.run_until(mesh.linked, 5)
    assert lower.engine.membership.peers[higher.node_id].dialled
    mesh.run(30)
    higher.dialled.clear()
    mesh.run(120)

    assert higher.dialled == []
    assert higher.engine.membership.candidates.lost == []


@pytest.mark.parametrize("reached", [1, 3, 8])
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.heavy
def test_a_record_spreads_even_if_its_first_node_dies(reached: int, seed: int) -> None:
    """Nodes that got the record announce it to their neighbours. The others then ask for it and have it
    within 0.1 s.
    """
    mesh = make(16)
    origin = mesh.nodes[seed * 3]
    lucky = {n.node_id for n in mesh.rng.sample([n for n in mesh.nodes if n is not origin], reached)}
    mesh.lose = lambda sender, peer, frame: sender is origin and peer not in lucky and is_push(frame)
    origin.post("last words", "id")
    mesh.at(mesh.now_s + 0.0005, lambda: mesh.crash(origin))

    survivors = [n for n in mesh.nodes if n is not origin]
    assert mesh.run_until(lambda: all(len(n.listing()) == 1 for n in survivors), 1) < 0.1


def test_a_record_that_was_lost_everywhere_is_found_by_the_next_ping() -> None:
    """Nodes notice the difference by the fingerprints in their pings, within seconds."""
    mesh = make(3)
    mesh.lose = lambda sender, peer, frame: is_push(frame)
    mesh.nodes[0].post("hello", "id")
    mesh.run(0.5)
    assert not mesh.equal()
    mesh.lose = lambda sender, peer, frame: False

    assert mesh.run_until(mesh.equal, 30) < 8


@pytest.mark.heavy
def test_a_new_node_is_ready_when_it_has_copied_each_record_once() -> None:
    """The new node has ten peers, but copies the records from only one of them."""
    mesh = make(10)
    for number in range(1000):
        mesh.nodes[number % 10].post(f"{number}", f"id{number}")
    mesh.run(5)
    joiner = mesh.add(77)
    mesh.run_until(lambda: bool(joiner.engine.membership.peers), 2)
    assert not joiner.engine.ready
    mesh.run_until(lambda: joiner.engine.ready, 2)

    assert len(joiner.listing()) == 1000
    mesh.run(3)
    assert joiner.payloads_in == 1000


def test_a_lone_node_is_ready_after_its_grace_time() -> None:
    mesh = Mesh()
    node = mesh.add(1)
    assert not node.engine.ready
    mesh.run(3.1)

    assert node.engine.ready


def test_nodes_that_restart_together_wait_for_the_records() -> None:
    """They are linked with each other, but neither has any records. So they wait for a node that has some."""
    mesh = Mesh()
    old = mesh.add(50)
    for number in range(500):
        old.post("x", f"{number}")
    mesh.cut = {frozenset((old.node_id, node_id.to_bytes(16, "big"))) for node_id in (1, 2)}
    young = [mesh.add(1), mesh.add(2)]
    mesh.run(0.5)
    assert all(n.engine.membership.peers for n in young)
    assert not any(n.engine.ready for n in young)
    mesh.cut = set()
    mesh.run_until(lambda: all(n.engine.ready for n in young), 10)

    assert [len(n.listing()) for n in young] == [500, 500]


@pytest.mark.heavy
def test_both_sides_of_a_cut_network_exchange_their_records() -> None:
    """Clients post on both sides while the network is cut in two. Soon after it is whole again, all nodes
    have the same records, and only one for each id.
    """
    mesh = make(6)
    left, right = mesh.nodes[:3], mesh.nodes[3:]
    mesh.cut = {frozenset((a.node_id, b.node_id)) for a in left for b in right}
    mesh.run(10)
    assert all(len(n.engine.membership.peers) == 2 for n in mesh.nodes)
    for number in range(300):
        left[number % 3].post(f"l{number}", f"l{number}")
        right[number % 3].post(f"r{number}", f"r{number}")
    contested = [(left[0].post(f"L{n}", f"c{n}"), right[0].post(f"R{n}", f"c{n}")) for n in range(20)]
    mesh.run(10)
    mesh.cut = set()
    mesh.run_until(mesh.linked, 31)

    assert mesh.run_until(mesh.equal, 10) < 10
    winners = {r.id: r for r in mesh.nodes[0].listing()}
    assert len(winners) == 620
    assert all(winners[a.id] == min(a, b, key=lambda r: r.key) for a, b in contested)


def test_a_silent_peer_is_suspected_and_dropped_and_found_again() -> None:
    """The connection is not closed, but nothing arrives. The peer is suspected after 4 s and dropped after 6
    s. Later the two link again.
    """
    mesh = make(2)
    a, b = mesh.nodes
    mesh.run(5)
    mesh.cut = {frozenset((a.node_id, b.node_id))}
    mesh.run(5)
    assert [p.state(mesh.now_s) for p in a.engine.membership.peers.values()] == ["suspect"]
    mesh.run(3)
    assert not a.engine.membership.peers
    mesh.cut = set()

    assert mesh.run_until(mesh.linked, 31) <= 31


def test_a_node_that_was_paused_keeps_its_peers() -> None:
    """A node that was paused for ten seconds must not conclude that its peers were silent."""
    mesh = make(3)
    node = mesh.nodes[0]
    now = node.now()
    late = Now(s=now.s + 10, wall_ms=now.wall_ms + 10_000)
    node.engine.handle(Tick(late_s=10.0), late)

    assert len(node.engine.membership.peers) == 2


def test_a_peer_whose_outbox_was_full_gets_the_records_by_announcement() -> None:
    mesh = make(2)
    a, b = mesh.nodes
    mesh.lose = lambda sender, peer, frame: sender is a and is_push(frame)
    record = a.post("hello", "id")
    mesh.lose = lambda sender, peer, frame: False
    a.feed(OutboxFull(b.node_id, [record.digest], a.node_id))

    assert mesh.run_until(mesh.equal, 1) < 0.01
    assert a.engine.totals()["degraded_total"] == 1


@pytest.mark.heavy
def test_a_full_node_stops_pulling_and_catches_up_when_it_has_space() -> None:
    """A full node keeps its records and does not keep other nodes busy."""
    mesh = Mesh()
    big = mesh.add(1, ttl_ms=HOUR_MS)
    small = mesh.add(2, ttl_ms=HOUR_MS, limits=StoreLimits(records_max=50))
    mesh.run_until(mesh.linked, 5)
    for number in range(100):
        big.post("x", f"{number}")
    mesh.run(60)
    assert len(small) == 50
    before = small.payloads_in
    mesh.run(600)

    assert small.payloads_in - before < 100, "a full node must ask for only one record at a time"
    assert len(small) == 50


def test_clocks_too_far_apart_are_refused_with_the_difference() -> None:
    """A difference of 61 seconds is too much, 55 are allowed. The error says how large the difference is."""
    mesh = Mesh(multicast=False)
    a = mesh.add(1)
    mesh.add(2, skew_ms=61_000, join=(a.address,))
    c = mesh.add(3, skew_ms=55_000, join=(a.address,))
    mesh.run(5)

    assert list(a.engine.membership.peers) == [c.node_id]
    (lost,) = mesh.nodes[1].engine.membership.candidates.lost
    assert "61.0 s" in lost.error


@pytest.mark.heavy
def test_nodes_with_skewed_clocks_settle_without_endless_reconciliation() -> None:
    """Some records have expired by one clock but not by the other. The two nodes must not compare them again
    and again.
    """
    mesh = Mesh()
    a = mesh.add(1, ttl_ms=10 * 60_000)
    mesh.add(2, ttl_ms=10 * 60_000, skew_ms=40_000)
    mesh.run_until(mesh.linked, 5)
    for number in range(60):
        a.post(f"{number}", f"{number}")
        mesh.run(20)
    rounds = [n.engine.totals()["sync_rounds_total"] for n in mesh.nodes]

    assert sum(rounds) < 20, rounds


@pytest.mark.heavy
def test_an_idle_link_costs_the_same_with_any_number_of_records() -> None:
    """A ping contains only a fingerprint. So its size does not depend on the number of records."""
    rates: list[float] = []
    for count in (10, 2000):
        mesh = make(2)
        for number in range(count):
            mesh.nodes[0].post("x" * 100, f"{number}")
        mesh.run(30)
        before = mesh.bytes_sent
        mesh.run(60)
        rates.append((mesh.bytes_sent - before) / 60)

    assert max(rates) < 60
    assert abs(rates[0] - rates[1]) < 3


def test_a_peer_that_sends_invalid_records_is_banned_for_a_minute() -> None:
    """Three wrong signatures end the link. After the ban the peer may link again."""
    mesh = make(2)
    good, bad = mesh.nodes
    now_ms = bad.now().wall_ms
    for number in range(3):
        push = Push([WireRecord(f"{number}", "raw", "not its md5", now_ms)])
        connection = good.links[bad.node_id]
        good.take(bad.node_id, connection, push)
    assert not good.engine.membership.peers
    assert len(good.listing()) == 0
    mesh.run(50)
    assert not good.engine.membership.peers

    assert mesh.run_until(mesh.linked, 60) > 0


@settings(max_examples=8)
@given(st.integers(0, 10_000))
@pytest.mark.heavy
def test_random_loss_and_crashes_end_in_equal_stores(seed: int) -> None:
    """A while after the trouble has ended, all remaining nodes have the same records."""
    mesh = Mesh(seed)
    for number in range(1, 7):
        mesh.add(number)
    mesh.run_until(mesh.linked, 10)
    mesh.lose = lambda sender, peer, frame: is_push(frame) and mesh.rng.random() < 0.3
    posted: dict[str, MeshNode] = {}
    for number in range(60):
        node = mesh.rng.choice([n for n in mesh.nodes if n.alive])
        node.post(f"{number}", f"id{number}")
        posted[f"id{number}"] = node
        mesh.run(mesh.rng.uniform(0, 0.2))
        if number == 30:
            mesh.crash(mesh.rng.choice(mesh.nodes))
    mesh.lose = lambda sender, peer, frame: False

    mesh.run_until(mesh.equal, 60)
    listed = {r.id for r in next(n for n in mesh.nodes if n.alive).listing()}
    assert {id for id, node in posted.items() if node.alive} <= listed


def test_a_want_for_something_expired_is_not_answered_and_not_an_error() -> None:
    """The peer simply gets no answer for a record that has expired."""
    mesh = make(2)
    a, b = mesh.nodes
    a.take(b.node_id, a.links[b.node_id], Want(bytes(64)))
    mesh.run(1)

    assert mesh.linked()
