"""When an engine pings its peers, and what it concludes from pings and pongs."""

from itertools import pairwise

import pytest

from cluster.membership.peers import PING_BUSY_S
from cluster.protocol.codec import FrameReader
from cluster.protocol.engine_io import CloseLink, Probe
from cluster.protocol.messages import LINKS_FEATURE, Links, Ping, Pong, Reconcile
from tests.cluster.engine.meshes import make
from tests.cluster.engine.scripted import TTL_MS, Node, laptop
from validator import Record


def test_a_late_pong_does_not_postpone_the_next_ping():
    mesh = make(2)
    reader, sender = mesh.nodes
    pinged_s = []
    pongs = []

    def hold_back(node, peer, frame):
        """The sender's pings are lost, and the test delivers its pongs."""
        (message,) = FrameReader().feed(frame)
        if node is reader and isinstance(message, Ping):
            pinged_s.append(mesh.now_s)
        if node is sender and isinstance(message, Pong):
            pongs.append(message)
        return node is sender and isinstance(message, Ping | Pong)

    mesh.lose = hold_back
    for number in range(100):
        mesh.at(mesh.now_s + number / 4, lambda id=str(number): sender.post("x", id))
    mesh.run_until(lambda: bool(pongs), 10)
    mesh.run(0.5)
    reader.take(sender.node_id, reader.links[sender.node_id], pongs[0])
    mesh.run_until(lambda: len(pinged_s) == 2, 10)

    assert PING_BUSY_S - 0.1 < pinged_s[1] - pinged_s[0] < PING_BUSY_S + 0.1


@pytest.mark.heavy
def test_a_large_mesh_pings_in_groups_and_no_more_often():
    mesh = make(10)
    for number in range(11, 21):
        mesh.add(number)
        mesh.run(0.37)
    mesh.run(20)
    lowest = min(mesh.nodes, key=lambda node: node.node_id)
    pinged_s = []

    def note(node, _peer, frame):
        if node is lowest and any(isinstance(message, Ping) for message in FrameReader().feed(frame)):
            pinged_s.append(mesh.now_s)
        return False

    mesh.lose = note
    mesh.run(4 * PING_BUSY_S)
    assert len(pinged_s) == 4 * 19
    assert min(later - earlier for earlier, later in pairwise(sorted(set(pinged_s)))) > 1


def open_ping(peer, until_ms=0):
    """Make the node ping a peer that leaves the answer to the test. Return the ping."""
    peer.is_silent = True
    peer.node.feed(Probe(ping=[peer.id], compare=[], until_ms=until_ms))
    return peer.got(Ping)[-1]


def is_compared_by(ping, record):
    """Return whether the record lies in the window of the ping."""
    return ping.wall_ms - ping.lower_age_ms <= record.time_stamp < ping.wall_ms - ping.upper_age_ms


# --- when to ping ---------------------------------------------------------------------------------------


def test_a_node_does_not_ping_a_peer_whose_own_pings_keep_coming():
    node = Node()
    peer = node.link(101)
    for _ in range(10):
        peer.ping()
        node.run(1.5)
    assert peer.got(Ping) == []
    assert len(peer.got(Pong)) == 10


@pytest.mark.parametrize(("peers", "interval_s"), [(1, 2), (10, 5)])
def test_an_idle_link_is_pinged_every_2_s_and_among_ten_peers_every_5_s(peers, interval_s):
    node = Node()
    first, *_ = (node.link(101 + n) for n in range(peers))
    node.run(20)
    pinged_ms = [ping.wall_ms for ping in first.got(Ping)]
    assert {later - earlier for earlier, later in pairwise(pinged_ms)} == {interval_s * 1000}


@pytest.mark.parametrize("are_silent", [False, True])
def test_each_link_is_pinged_every_2_s_from_its_own_beginning(are_silent):
    node = Node()
    early = node.link(101)
    node.run(0.75)
    late = node.link(102)
    early.is_silent = late.is_silent = are_silent
    node.run(5)
    for peer in (early, late):
        assert [ping.wall_ms - peer.hello.wall_ms for ping in peer.got(Ping)] == [2000, 4000]


def test_a_silent_peer_is_dropped_after_6_s_and_the_reason_says_so():
    node = Node()
    node.link(101).is_silent = True
    node.run(6.1)
    (closed,) = node.did(CloseLink)
    assert closed.code == "silent"
    assert "silent for 6.0 s" in closed.reason


def test_a_requested_ping_goes_only_to_a_linked_peer_that_owes_no_pong():
    node = Node()
    idle, owing, gone = node.link(101), node.link(102), node.link(103)
    open_ping(owing)
    node.unlink(gone)
    node.effects.clear()

    node.feed(Probe(ping=[idle.id, owing.id, gone.id], compare=[]))
    assert [len(peer.got(Ping)) for peer in (idle, owing, gone)] == [1, 0, 0]


# --- what a ping compares -------------------------------------------------------------------------------


def test_a_ping_leaves_out_a_record_in_flight_unless_it_is_asked_to_include_it():
    node = Node()
    ordinary, asked = node.link(101), node.link(102)
    earlier = node.post()
    node.run(0.5)
    later = node.post()
    node.run(0.5)

    assert not is_compared_by(open_ping(ordinary), earlier)
    ping = open_ping(asked, until_ms=later.time_stamp)
    assert is_compared_by(ping, earlier)
    assert not is_compared_by(ping, later)


@pytest.mark.parametrize("unsent_for_s", [10, TTL_MS / 1000 - 30])
def test_a_ping_after_an_outage_covers_the_unsent_post_and_the_ordinary_window_but_nothing_expired(
    unsent_for_s,
):
    node = Node()
    record = node.post()
    node.step_clock(unsent_for_s)
    ping = open_ping(node.link(101))
    assert is_compared_by(ping, record)
    assert TTL_MS - 120_000 <= ping.lower_age_ms < TTL_MS


@pytest.mark.parametrize("starts", ["this node", "the peer"])
def test_a_link_that_comes_up_shortly_before_an_unsent_post_expires_prevents_the_loss(starts):
    """An ordinary ping would leave out a record that is so old."""
    node = Node()
    node.post()
    node.step_clock(TTL_MS / 1000 - 30)
    peer = node.link(101)
    if starts == "the peer":
        peer.ping()
        node.run(0.1)
    else:
        node.run(2.1)
    assert not node.engine.unsent.first_ms


@pytest.mark.parametrize("agrees", [True, False])
@pytest.mark.parametrize("message", ["ping", "pong"])
def test_both_a_ping_and_a_pong_tell_whether_the_records_are_equal(message, agrees):
    node = Node()
    peer = node.link(101)
    peer.agrees = agrees
    if message == "ping":
        peer.ping()
    else:
        peer.answer(open_ping(peer))
    assert (peer.state.in_sync, peer.state.synced_s) == (agrees, node.now_s if agrees else None)


@pytest.mark.parametrize("agrees", [True, False])
def test_a_post_is_pending_until_a_peer_agrees(agrees):
    node = Node()
    node.link(101).agrees = agrees
    record = node.post()
    node.run(5)
    assert node.engine.unsent.first_ms == (0 if agrees else record.time_stamp)


@pytest.mark.parametrize(("peer_records", "expected"), [(5, True), (0, False)])
def test_on_a_difference_the_node_with_fewer_records_starts_a_comparison_at_once(peer_records, expected):
    node = Node()
    peer = node.link(101)
    node.post()
    peer.agrees = False
    peer.ping(records=peer_records)
    assert bool(peer.got(Reconcile)) is expected


def test_a_difference_that_has_gone_by_itself_starts_no_comparison_in_the_next_round():
    node = Node()
    peer = node.link(101)
    node.post()
    peer.ping(fingerprint=b"x" * 16)
    node.run(30)
    assert peer.state.in_sync
    assert peer.got(Reconcile) == []


def test_a_late_pong_proves_only_what_its_ping_has_compared():
    node = Node()
    old = node.post()
    node.run(10)
    peer = node.link(101)
    ping = open_ping(peer)
    pinged_s = node.now_s
    node.run(3)
    peer.answer(ping)
    agreement = peer.state.agreement

    assert agreement.covers(1, old)
    assert not agreement.covers(2, old), "it has arrived after the ping, with an old stamp"
    assert not agreement.covers(1, Record.of("ahead", "x", "", agreement.upper_ms))
    assert not agreement.covers(1, Record.of("ending", "x", "", agreement.lower_ms - 1))
    assert agreement.reaches(pinged_s - 3)
    assert not agreement.reaches(pinged_s - 1.9)


def ping_crossed_by_a_retraction():
    """Return a peer, and a ping to it whose window has since lost a record."""
    node = Node()
    record = node.post()
    node.run(10)
    peer = node.link(101)
    ping = open_ping(peer)
    node.run(1)
    node.retract(record)
    return peer, ping


def test_a_pong_that_equals_the_ping_despite_a_retraction_is_an_agreement_as_of_the_ping():
    peer, ping = ping_crossed_by_a_retraction()
    peer.answer(ping)
    assert (peer.state.in_sync, peer.state.synced_s) == (True, peer.node.now_s - 1)


def test_an_agreement_as_of_an_old_ping_does_not_replace_a_later_one():
    peer, ping = ping_crossed_by_a_retraction()
    peer.ping()
    peer.answer(ping)
    assert peer.state.synced_s == peer.node.now_s


def test_a_pong_does_not_confirm_a_post_that_a_clock_set_back_has_put_into_the_window_of_its_ping():
    node = Node()
    peer = node.link(101)
    ping = open_ping(peer)
    node.step_clock(-10)
    record = node.post()
    peer.answer(ping)
    assert is_compared_by(ping, record)
    assert node.engine.unsent.first_ms == record.time_stamp


def test_a_node_answers_a_delivery_probe_and_concludes_nothing_from_it():
    peer = Node().link(101)
    peer.agrees = False
    peer.ping(is_query=True, records=5)
    assert len(peer.got(Pong)) == 1
    assert (peer.contact.clock_ms, peer.state.in_sync, peer.got(Reconcile)) == (0, None, [])


def test_the_answer_to_a_delivery_probe_sets_neither_the_peers_clock_nor_its_agreement():
    node = laptop()
    peer = node.link(101)
    node.post()
    node.run(0.5)
    assert not node.engine.unsent.first_ms
    assert (peer.contact.clock_ms, peer.state.in_sync) == (0, None)


# --- clocks and round trips -----------------------------------------------------------------------------


@pytest.mark.parametrize("message", ["ping", "pong"])
def test_a_ping_or_pong_tells_the_clock_the_lag_and_the_number_of_records_of_the_peer(message):
    peer = Node().link(101)
    peer.ahead_ms = 7_000
    if message == "ping":
        peer.ping(lag_ms=40, records=5)
    else:
        peer.answer(open_ping(peer), lag_ms=40, records=5)
    assert (peer.contact.clock_ms, peer.contact.offset_ms) == (peer.wall_ms, 7_000)
    assert (peer.state.lag_ms, peer.state.records) == (40, 5)


def test_a_pong_for_no_open_ping_tells_only_the_peers_clock():
    peer = Node().link(101)
    peer.send(Pong(77, peer.wall_ms, 0, 0, bytes(16)))
    assert (peer.contact.clock_ms, peer.state.in_sync, peer.state.rtt_ms) == (peer.wall_ms, None, None)


def test_the_round_trip_is_that_of_the_ping_which_the_pong_answers():
    node = Node()
    peer = node.link(101)
    open_ping(peer)
    node.run(2.25)  # A second ping goes after 2 s.
    peer.answer(peer.got(Ping)[1])
    assert peer.state.rtt_ms == 250


def test_a_ping_tells_the_other_end_the_round_trip():
    node = Node()
    measured, told = node.link(101, rtt_s=0.25), node.link(102)
    node.run(5)
    told.ping(rtt_us=measured.got(Ping)[-1].rtt_us)
    assert told.state.rtt_ms == 250


def test_one_quick_round_trip_shows_that_a_link_with_a_slow_handshake_is_local():
    node = Node()
    peer = node.link(101, rtt_s=0.5)
    assert peer.state.is_slow
    peer.ping(rtt_us=1_000)
    assert not peer.state.is_slow

    peer.is_silent = True
    node.run(7)
    assert node.did(CloseLink), "a local link is closed after 6 s of silence, and a far one after 17 s"


def test_a_delayed_message_is_not_taken_for_a_wrong_clock():
    node = Node()
    peer = node.link(101)
    ping, written_ms = open_ping(peer), peer.wall_ms
    peer.ping(wall_ms=peer.wall_ms - 90_000)
    node.run(1.5)
    peer.answer(ping, wall_ms=written_ms)
    assert (peer.contact.offset_ms, node.did(CloseLink)) == (0, [])


@pytest.mark.parametrize(("looks_old_ms", "expected"), [(200, False), (1_000, True)])
def test_a_ping_that_looks_older_than_its_way_explains_makes_the_node_measure_the_clock(
    looks_old_ms, expected
):
    peer = Node().link(101, rtt_s=0.3)
    peer.ahead_ms = 5_000
    peer.ping()
    peer.ping(wall_ms=peer.wall_ms - looks_old_ms)
    assert bool(peer.got(Ping)) is expected


@pytest.mark.parametrize(("ahead_s", "closes"), [(59, False), (61, True), (-59, False), (-61, True)])
def test_a_link_is_closed_when_the_clocks_come_to_differ_by_over_a_minute(ahead_s, closes):
    node = Node()
    peer = node.link(101)
    peer.ahead_ms = ahead_s * 1000
    peer.ping()
    node.run(0.1)
    assert [closed.code for closed in node.did(CloseLink)] == (["clock"] if closes else [])


# --- the topology ---------------------------------------------------------------------------------------


def settled_peer():
    """Return a peer that has exchanged its link-state entry with the node."""
    node = Node()
    peer = node.link(101, features=[LINKS_FEATURE])
    peer.tell_links()
    node.run(1)
    node.effects.clear()
    return peer


@pytest.mark.parametrize("differs", [True, False])
def test_a_ping_with_another_topology_gets_the_entries_and_a_pong_that_says_so(differs):
    peer = settled_peer()
    peer.ping(topology=12345 if differs else peer.node.engine.topology.checksum)
    assert (bool(peer.got(Links)), peer.got(Pong)[0].topology_differs) == (differs, differs)


@pytest.mark.parametrize("differs", [True, False])
def test_a_pong_that_reports_another_topology_gets_the_entries(differs):
    peer = settled_peer()
    peer.answer(open_ping(peer), topology_differs=differs)
    assert bool(peer.got(Links)) is differs
