"""Test which nodes a node connects to, which it accepts, and which it forgets."""

from itertools import pairwise
from random import Random

import pytest

from cluster.membership.beacon_hints import HINTS_MAX
from cluster.membership.candidates import (
    ALONE_PAUSE_S_MAX,
    BACKOFF_S_MAX,
    BACKOFF_S_MIN,
    BEACON_DIALS_PER_S,
    BEACON_TRIES_MAX,
    CANDIDATES_MAX,
    HELD_WAIT_S,
    HIGHER_ID_WAITS_S,
    JOINING_PAUSE_S_MAX,
    MEMBER_FORGET_S,
    OWN_S,
    RESOLVE_S,
    Candidates,
)
from cluster.membership.dial_limits import DIAL_S, DIALS_IN_FLIGHT_MAX, SAVED_DIALS_MAX
from cluster.membership.peers import BAN_S, LINKS_MAX, Membership
from cluster.protocol.engine_io import DialFailed, DialPeer, Effect, LinkUp, Now, ResolveName
from cluster.protocol.messages import Hello, Member

ME = bytes([5]) * 16


def node(number: int) -> bytes:
    return number.to_bytes(16, "big")


def now(seconds: float) -> Now:
    return Now(seconds, int(seconds * 1000))


def hello(node_id: bytes, incarnation: int = 1) -> Hello:
    return Hello(1, 1, [], node_id, incarnation, "c", "n", 1, "", "r", 0, 0)


def up(membership: Membership, node_id: bytes, address: str, at_s: float = 0.0) -> None:
    event = LinkUp(hello(node_id), hello(ME), address, dialled=True)
    membership.link_up(event, now(at_s))


def candidates(*join: str, linked: set[bytes] | None = None) -> Candidates:
    """Return a table of the nodes that one could connect to."""
    return Candidates(ME, linked if linked is not None else set(), join, Random(1))


def dials(effects: list[Effect]) -> list[str]:
    return [e.address for e in effects if isinstance(e, DialPeer)]


def test_a_join_address_is_resolved_at_once_and_again_every_half_minute() -> None:
    """A name can get another address at any time."""
    table = candidates("join:1")
    assert table.tick(now(0)) == [ResolveName("join:1")]
    table.resolved("join:1", ["10.0.0.1:1"], "", now(0))
    assert dials(table.tick(now(0))) == ["10.0.0.1:1"]

    assert ResolveName("join:1") in table.tick(now(RESOLVE_S))


def test_a_join_address_that_moved_is_dialled_at_its_new_address_only() -> None:
    """The node forgets the old address if it has no link there."""
    table = candidates("join:1")
    table.tick(now(0))
    table.resolved("join:1", ["10.0.0.1:1"], "", now(0))
    table.tick(now(0))
    table.dial_failed(DialFailed("10.0.0.1:1", "connection refused"), now(1))
    table.resolved("join:1", ["10.0.0.2:1"], "", now(30))

    assert dials(table.tick(now(100))) == ["10.0.0.2:1"]


def test_an_address_that_leaves_its_name_during_an_attempt_is_forgotten_later() -> None:
    """Attempts are counted in the same table, so the address stays until the next lookup."""
    table = candidates("join:1")
    table.resolved("join:1", ["10.0.0.1:1"], "", now(0))
    table.tick(now(0))
    table.resolved("join:1", ["10.0.0.2:1"], "", now(1))
    table.dial_failed(DialFailed("10.0.0.1:1", "no answer"), now(3))
    assert [c.address for c in table.lost] == ["10.0.0.1:1", "10.0.0.2:1"]
    table.resolved("join:1", ["10.0.0.2:1"], "", now(31))

    assert [c.address for c in table.lost] == ["10.0.0.2:1"]


def test_a_node_that_waits_for_its_cluster_tries_join_addresses_often() -> None:
    """It looks up the name and dials the address at least every five seconds. So it notices in time when its
    network begins to work."""
    table = candidates("join:1")
    table.joining = True
    lookups, dialled = list[float](), list[float]()
    for tenth in range(1200):
        at_s = tenth / 10
        for effect in table.tick(now(at_s)):
            if isinstance(effect, ResolveName):
                lookups.append(at_s)
                table.resolved("join:1", ["10.0.0.1:1"], "", now(at_s))
            else:
                dialled.append(at_s)
                table.dial_failed(DialFailed("10.0.0.1:1", "no route"), now(at_s))

    for times, pause_s in ((lookups, JOINING_PAUSE_S_MAX), (dialled, ALONE_PAUSE_S_MAX)):
        assert max(later - earlier for earlier, later in pairwise(times)) <= pause_s + 0.11
        assert len(times) < 120 / pause_s + 10


def test_a_name_that_does_not_resolve_is_tried_again_and_shown() -> None:
    """The node waits longer after each failure. The status shows the resolver's error."""
    table = candidates("join:1")
    table.tick(now(0))
    table.resolved("join:1", [], "no such host", now(0))

    assert table.join_errors == {"join:1": "no such host"}
    assert table.tick(now(BACKOFF_S_MIN)) == [ResolveName("join:1")]


def test_other_addresses_of_a_linked_name_are_tried_slowly() -> None:
    """The other addresses may belong to the same node or to others. The node tries them rarely and does not
    show them as lost. When the link closes, it tries all of them quickly again.
    """
    linked: set[bytes] = set()
    table = candidates("join:1", linked=linked)
    addresses = ["10.0.0.1:1", "10.0.0.2:1"]
    table.resolved("join:1", addresses, "", now(0))
    assert dials(table.tick(now(0))) == addresses
    linked.add(node(9))
    table.link_up(node(9), addresses[0])
    table.dial_failed(DialFailed(addresses[1], "no route"), now(0))
    made = 0
    for second in range(600):
        for address in dials(table.tick(now(second))):
            assert address == addresses[1]
            made += 1
            table.dial_failed(DialFailed(address, "no route"), now(second))
        assert (table.unlinked, table.lost) == (False, [])
    assert 600 / BACKOFF_S_MAX - 1 <= made <= 2 * 600 / BACKOFF_S_MAX

    linked.clear()
    table.link_down(node(9), "gone", now(600))
    assert [c.address for c in table.lost] == addresses
    assert sorted(dials(table.tick(now(600 + BACKOFF_S_MIN)))) == addresses


@pytest.mark.heavy
def test_a_join_address_is_dialled_for_ever_with_growing_pauses() -> None:
    """The pauses grow from half a second to half a minute and not further, even after a week."""
    table = candidates("join:1", linked={node(1)})  # Without any link, the pauses stay short.
    table.tick(now(0))
    at_s, last_s, pauses = 0.0, 0.0, list[float]()
    while at_s < 7 * 86400:
        table.resolved("join:1", ["10.0.0.1:1"], "", now(at_s))
        if dials(table.tick(now(at_s))):
            pauses.append(at_s - last_s)
            last_s = at_s
            table.dial_failed(DialFailed("10.0.0.1:1", "connection refused"), now(at_s))
        at_s = max(table.deadline_s or 0, at_s + 0.01)

    assert BACKOFF_S_MAX / 2 < max(pauses) <= BACKOFF_S_MAX + 0.02
    assert BACKOFF_S_MIN / 2 <= pauses[1] <= BACKOFF_S_MIN + 0.02
    assert len(pauses) > 7 * 86400 / BACKOFF_S_MAX


@pytest.mark.heavy
def test_a_thousand_silent_members_do_not_delay_a_join_address() -> None:
    """The node handles them in groups, ten times a second, and still finds time to connect to a join address
    and to a node that sent a beacon.
    """
    table = candidates("join:1")
    table.resolved("join:1", ["10.0.0.1:1"], "", now(0))
    lost = [Member(node(2**127 + n), f"10.1.{n // 256}.{n % 256}:1") for n in range(1000)]
    for number, member in enumerate(lost):
        table.add_members([member], now(number / 1000))
    flying, made, ticks, at_s, end_s = list[tuple[float, str]](), list[tuple[float, str]](), 0, 1.0, 61.0
    while at_s < end_s:
        for each in [e for e in flying if e[0] <= at_s]:
            flying.remove(each)
            table.dial_failed(DialFailed(each[1], "no answer"), now(at_s))
        for address in dials(table.tick(now(at_s))):
            flying.append((at_s + DIAL_S, address))
            made.append((at_s, address))
        table.beacon(node(2**126), "10.2.0.1:1", now(at_s))
        due_s = table.beacon(lost[999].node_id, lost[999].address, now(at_s))
        assert due_s is None or due_s > at_s
        ticks += 1
        deadline_s = table.deadline_s
        assert deadline_s is not None
        at_s = min([deadline_s, *(e[0] for e in flying)])

    assert ticks < 60 * (1 / HELD_WAIT_S + 2 * DIALS_IN_FLIGHT_MAX / DIAL_S)
    last_s, first_s = {a: t for t, a in made}, {a: t for t, a in reversed(made)}
    assert last_s["10.0.0.1:1"] > end_s - BACKOFF_S_MAX - DIAL_S - 1
    assert first_s["10.2.0.1:1"] < 1 + DIAL_S


def test_the_node_with_the_lower_id_connects_first() -> None:
    """So two nodes that receive each other's beacons do not both connect."""
    table = candidates()
    table.beacon(node(2**127), "10.0.0.9:1", now(10))
    table.beacon(node(1), "10.0.0.1:1", now(10))
    assert dials(table.tick(now(10))) == ["10.0.0.9:1"]

    assert dials(table.tick(now(10 + HIGHER_ID_WAITS_S))) == ["10.0.0.1:1"]


@pytest.mark.parametrize("fails_after_s", [0.0, 3.0])
@pytest.mark.heavy
def test_many_forged_beacons_do_not_hide_a_real_node(
    fails_after_s: float,
) -> None:
    """Somebody sends 10,000 forged beacons a second, with all ports of one host. The node makes few
    connections and its table stays small.

    A real node that starts meanwhile gets a connection within ten seconds, although it sends a beacon only
    every five seconds.
    """
    table = candidates()
    made, flying = list[tuple[float, str]](), list[tuple[float, str]]()
    for step in range(1600):
        at_s = step / 100
        for number in range(100):
            forged = (step * 100 + number) % 65_535
            table.beacon(node(2**120 + forged), f"10.1.0.1:{forged}", now(at_s))
        if step % 500 == 300:
            table.beacon(node(2**121), "10.2.0.2:7", now(at_s))
        for address in dials(table.tick(now(at_s))):
            made.append((at_s, address))
            flying.append((at_s + fails_after_s, address))
        assert len(flying) <= DIALS_IN_FLIGHT_MAX
        for end_s, address in list(flying):
            if end_s <= at_s:
                table.dial_failed(DialFailed(address, "connection refused"), now(at_s))
                flying.remove((end_s, address))

    assert len(made) <= BEACON_DIALS_PER_S * 17
    assert min(at_s for at_s, address in made if address == "10.2.0.2:7") < 13
    assert len(table._hints) <= HINTS_MAX


def test_a_beacon_whose_address_never_answers_is_forgotten() -> None:
    """After a few failures the node forgets the address. If there is a node, it will send another beacon."""
    table = candidates()
    table.beacon(node(2**127), "10.0.0.9:1", now(0))
    for attempt in range(BEACON_TRIES_MAX):
        assert dials(table.tick(now(attempt * 60))) == ["10.0.0.9:1"]
        table.dial_failed(DialFailed("10.0.0.9:1", "connection refused"), now(attempt * 60))

    assert not table.unlinked


def test_a_node_that_was_refused_is_tried_less_and_less() -> None:
    """If a node was refused, for example because of its clock, the pauses grow, even if it sends more
    beacons. They end when another node sends a beacon from the same address.
    """
    table = candidates()
    made = 0
    for second in range(600):
        table.beacon(node(2**127), "10.0.0.9:1", now(second))
        for address in dials(table.tick(now(second))):
            made += 1
            table.dial_failed(DialFailed(address, "the clocks differ", refused=True), now(second))

    assert 20 < made < 60
    table.add_members([Member(node(2**127), "10.0.0.9:1")], now(600))
    table.tick(now(600))
    table.dial_failed(DialFailed("10.0.0.9:1", "the clocks differ", refused=True), now(600))
    table.beacon(node(2**126), "10.0.0.9:1", now(600.1))
    assert dials(table.tick(now(600.1))) == ["10.0.0.9:1"]


def test_a_beacon_and_a_peers_message_make_one_candidate() -> None:
    """Otherwise the first connection attempt would count as unfinished for ever."""
    table = candidates()
    table.beacon(node(2**127), "10.0.0.9:1", now(0))
    assert dials(table.tick(now(0))) == ["10.0.0.9:1"]
    table.add_members([Member(node(2**127), "10.0.0.9:1")], now(0))
    table.dial_failed(DialFailed("10.0.0.9:1", "connection refused"), now(1))

    assert [c.in_flight for c in table._all()] == [False]


def test_our_own_address_is_ignored_for_an_hour() -> None:
    """After an hour, the address may belong to another node."""
    table, address = candidates("join:1"), "10.0.0.9:1"
    for at_s, dialled in ((0.0, [address]), (OWN_S - 1, []), (OWN_S, [address]), (2 * OWN_S - 1, [])):
        table.add_members([Member(node(9), address)], now(at_s))
        table.resolved("join:1", [address], "", now(at_s))
        assert dials(table.tick(now(at_s + HIGHER_ID_WAITS_S))) == dialled
        assert len(table.lost) == len(dialled)
        if dialled:
            table.mark_own(address, now(at_s))


def test_another_node_that_announces_our_former_address_is_dialled() -> None:
    table = candidates()
    table.mark_own("10.0.0.9:1", now(0))
    table.beacon(node(9), "10.0.0.9:1", now(1))
    assert dials(table.tick(now(2))) == ["10.0.0.9:1"]


@pytest.mark.parametrize("change", ["the last link ends", "we get the peer's address"])
def test_our_former_address_is_dialled_after_a_sign_of_a_move(change: str) -> None:
    table, ours, theirs = candidates("join:1"), "10.0.0.8:1", "10.0.0.9:1"
    table.link_up(node(9), theirs)
    table.mark_own(ours, now(0))
    if change == "the last link ends":
        table.link_down(node(9), "silent", now(1))
    else:
        table.mark_own(theirs, now(1))
    table.resolved("join:1", [ours], "", now(1))
    assert ours in dials(table.tick(now(2)))


def test_members_named_by_a_peer_are_dialled_unless_linked() -> None:
    """So one link is enough to find all other nodes."""
    linked = {node(2**126)}
    table = candidates(linked=linked)
    told = [(2**127, "10.0.0.1:1"), (2**126, "10.0.0.2:1"), (int.from_bytes(ME, "big"), "10.0.0.3:1")]
    table.add_members([Member(node(number), address) for number, address in told], now(0))

    assert dials(table.tick(now(0))) == ["10.0.0.1:1"]


def test_addresses_from_peers_do_not_replace_known_nodes() -> None:
    """When the table is full, new addresses from peers are dropped. Known nodes stay."""
    table = candidates(linked={node(2**126)})
    table.link_up(node(9), "10.0.0.9:1")
    table.link_down(node(9), "gone", now(0))
    for start in (0, 1024):
        table.add_members(
            [Member(node(2**64 + n), f"10.1.{n // 256}.{n % 256}:1") for n in range(start, start + 1024)],
            now(1),
        )
        lost = {c.address for c in table.lost}
        assert len(lost) == CANDIDATES_MAX
        assert {"10.0.0.9:1", "10.1.0.0:1", "10.1.3.254:1"} <= lost

    table.add_members([Member(node(7), "10.0.0.9:1")], now(2))
    assert node(7) in {c.node_id for c in table.lost}
    table.link_up(node(2**126), "10.9.9.9:1")
    assert len(table.lost) == CANDIDATES_MAX - 1


@pytest.mark.parametrize("address", ["name.example:7946", "10.0.0.1", "10.0.0.1:65536", ":7946", ""])
def test_a_name_sent_by_a_peer_is_never_looked_up(address: str) -> None:
    """Nodes send each other addresses, not names. Looking up a name needs a thread and can take long."""
    table = candidates()
    table.add_members([Member(node(1), address), Member(node(2), "[fe80::1%eth0]:1")], now(0))

    assert [c.address for c in table.lost] == ["[fe80::1%eth0]:1"]


def test_a_lost_member_is_dialled_for_a_day_then_forgotten() -> None:
    """By then, all records that the node could have had are expired too."""
    linked: set[bytes] = set()
    table = candidates(linked=linked)
    table.link_up(node(9), "a:1")
    table.link_down(node(9), "gone", now(0))
    assert [c.error for c in table.lost] == ["gone"]
    assert dials(table.tick(now(1))) == ["a:1"]
    table.dial_failed(DialFailed("a:1", "connection refused"), now(1))
    table.tick(now(MEMBER_FORGET_S + 1))

    assert table.lost == []


def test_a_restarted_node_at_the_same_address_is_one_candidate() -> None:
    """An address belongs to the node that answered there last."""
    table = candidates(linked={node(2)})
    table.link_up(node(1), "a:1")
    table.link_up(node(2), "a:1")

    assert not table.unlinked


@pytest.mark.parametrize(("dialled_first", "peer"), [(True, 1), (False, 1), (True, 2**127), (False, 2**127)])
def test_of_two_connections_the_one_dialled_by_the_lower_id_stays(dialled_first: bool, peer: int) -> None:
    """Both nodes decide alike, whichever connection came first."""
    ours, theirs = Membership(ME, (), Random(1)), Membership(node(peer), (), Random(1))
    ours.link_up(LinkUp(hello(node(peer)), hello(ME), "a:1", dialled_first), now(0))
    theirs.link_up(LinkUp(hello(ME), hello(node(peer)), "b:1", not dialled_first), now(0))
    refused_here = ours.refusal(hello(node(peer)), dialled=not dialled_first, now=now(1))
    refused_there = theirs.refusal(hello(ME), dialled=dialled_first, now=now(1))
    second_by_lower = (not dialled_first) == (node(peer) > ME)

    assert (refused_here is None) == (refused_there is None) == second_by_lower


def test_a_dialler_keeps_its_older_connection_and_the_other_side_follows_it() -> None:
    """Only the node that made the first connection refuses a second one of its own. The other node accepts
    the newer one.
    """
    dialler, acceptor = Membership(ME, (), Random(1)), Membership(node(9), (), Random(1))
    dialler.link_up(LinkUp(hello(node(9)), hello(ME), "a:1", True), now(0))
    acceptor.link_up(LinkUp(hello(ME), hello(node(9)), "b:1", False), now(0))

    refusal = dialler.refusal(hello(node(9)), dialled=True, now=now(1))
    assert refusal is not None
    assert refusal[0] == "duplicate"
    assert acceptor.refusal(hello(ME), dialled=False, now=now(1)) is None


def test_a_ban_ends_after_its_time() -> None:
    membership = Membership(ME, (), Random(1))
    membership.ban(node(9), "it lied", now(0))
    refusal = membership.refusal(hello(node(9)), dialled=False, now=now(BAN_S - 1))
    assert refusal is not None
    assert "it lied" in refusal[1]

    assert membership.refusal(hello(node(9)), dialled=False, now=now(BAN_S + 1)) is None


def test_links_are_bounded() -> None:
    membership = Membership(ME, (), Random(1))
    for number in range(LINKS_MAX):
        up(membership, node(number + 1), f"h:{number}")

    assert membership.refusal(hello(node(999)), dialled=False, now=now(1)) == (
        "full",
        f"already linked with {LINKS_MAX} nodes",
    )
    present = membership.refusal(hello(node(1)), dialled=False, now=now(1))
    assert present is None or present[0] == "duplicate"


def test_a_table_that_shrinks_keeps_lost_neighbours() -> None:
    """First it forgets nodes that are also on the member list, then nodes that it was never linked with. It
    keeps lost neighbours longest.
    """
    table = candidates("join:1")
    table.resolved("join:1", ["10.0.0.9:9"], "", now(0))
    table.add_members([Member(node(i), f"10.0.0.{i}:1") for i in range(10, 20)], now(1.0))
    lost = Membership(ME, (), Random(1))
    lost.candidates.add_members([Member(node(i), f"10.0.0.{i}:1") for i in range(10, 20)], now(1.0))
    up(lost, node(30), "10.0.0.30:1", 1.0)
    lost.link_down(node(30), "gone", now(2.0))
    for each, kept in ((table, "10.0.0.9:9"), (lost.candidates, "10.0.0.30:1")):
        each.shrink(3, {node(i) for i in range(10, 16)}, Random(1))
        left = {c.address for c in each.passive} | {c.address for c in each.lost}
        assert len(left) == 3
        assert kept in left
        assert left <= {kept, *(f"10.0.0.{i}:1" for i in range(16, 20))}


def test_a_saved_address_is_dialled_until_a_link_is_up() -> None:
    """Without a link, a restarted node keeps trying the saved addresses. Once it has a link, it forgets those
    that do not answer.
    """
    linked: set[bytes] = set()
    table = candidates(linked=linked)
    table.remember(["10.0.0.1:1", "10.0.0.2:2"])
    assert dials(table.tick(now(0))) == ["10.0.0.1:1", "10.0.0.2:2"]
    for address in ("10.0.0.1:1", "10.0.0.2:2"):
        table.dial_failed(DialFailed(address, "no route"), now(1))
    assert [(c.address, c.error) for c in table.lost] == [
        ("10.0.0.1:1", "no route"),
        ("10.0.0.2:2", "no route"),
    ]
    assert dials(table.tick(now(40))) == ["10.0.0.1:1", "10.0.0.2:2"]
    linked.add(node(1))
    table.link_up(node(1), "10.0.0.1:1")
    table.dial_failed(DialFailed("10.0.0.2:2", "no route"), now(41))
    assert table.lost == []
    assert table.deadline_s is None


def test_saved_addresses_do_not_delay_a_join_address() -> None:
    """Looking up the name in a join address takes a moment. By then, saved addresses must not have used up
    all connection attempts.
    """
    table = candidates("join:1")
    table.remember([f"10.0.0.{i}:1" for i in range(20)])
    assert len(dials(table.tick(now(0)))) == SAVED_DIALS_MAX
    table.resolved("join:1", ["10.0.1.1:1"], "", now(0.1))
    assert "10.0.1.1:1" in dials(table.tick(now(0.1)))
    assert SAVED_DIALS_MAX < DIALS_IN_FLIGHT_MAX


def test_a_saved_address_becomes_a_member_when_its_node_is_found() -> None:
    """Then somebody really is there. If the link is lost, the node tries the address for a day, as for any
    lost peer.
    """
    linked = {node(9)}
    table = candidates(linked=linked)
    table.remember(["10.0.0.1:1", "10.0.0.2:2"])
    linked.add(node(1))
    table.link_up(node(1), "10.0.0.1:1")
    table.add_members([Member(node(2), "10.0.0.2:2")], now(0))
    linked.remove(node(1))
    table.link_down(node(1), "gone", now(0))
    for address in ("10.0.0.1:1", "10.0.0.2:2"):
        table.dial_failed(DialFailed(address, "no route"), now(1))
    assert {c.address for c in table.lost} == {"10.0.0.1:1", "10.0.0.2:2"}


def test_a_saved_address_that_never_answers_is_forgotten_after_a_day() -> None:
    """By then, the records of that node have expired too."""
    table = candidates()
    table.remember(["10.0.0.1:1"])
    table.dial_failed(DialFailed("10.0.0.1:1", "no route"), now(1))
    assert dials(table.tick(now(MEMBER_FORGET_S))) == ["10.0.0.1:1"]
    table.tick(now(MEMBER_FORGET_S + 2))
    # not forgotten while a connection attempt runs, so that the attempt still counts
    assert len(table.lost) == 1
    table.dial_failed(DialFailed("10.0.0.1:1", "no route"), now(MEMBER_FORGET_S + 3))
    table.tick(now(MEMBER_FORGET_S + 3))
    assert table.lost == []
