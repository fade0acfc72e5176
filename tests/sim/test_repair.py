"""A full mesh announces nothing while all goes well, and still repairs what an origin could not send."""

from functools import partial
from random import Random

import pytest

from storage import StoreLimits
from tests.sim.glomers import glomers
from tests.sim.host import SYNC_INTERVAL_S, Host
from tests.sim.plan import LOST_TYPES
from tests.sim.scale import Cluster, Setup
from tests.sim.world import Machine, World


def settled(nodes: int) -> tuple[Cluster, list[Host]]:
    cluster = Cluster(Setup(nodes))
    cluster.join()
    cluster.probe.reset()
    return cluster, cluster.world.living()


def test_a_record_costs_one_message_for_each_peer() -> None:
    """That holds in a stream of records and after its end."""
    cluster, hosts = settled(8)
    cluster.post_by_turns(hosts[:2], 20, 2)
    cluster.world.run(5)
    assert cluster.probe.messages["Push"] == 20 * 7
    assert cluster.probe.messages.keys() <= {"Push", "Ping", "Pong", "Alive"}


@pytest.mark.heavy
@pytest.mark.parametrize(("power", "within_s"), [(True, 0.1), (False, 1.0)], ids=["killed", "power lost"])
def test_the_last_records_of_a_dead_origin_reach_all(power: bool, within_s: float) -> None:
    """Only one peer got them. Without power, the machine of the origin does not even end its links."""
    cluster, (origin, lucky, *others) = settled(12)
    digests = [cluster.post(origin) for _ in range(3)]
    for host in others:
        origin.links[host.node_id].drop_in_flight()
    assert cluster.world.run_until(lambda: len(lucky) == 3, 1)
    cluster.kill(origin, power=power)
    assert cluster.world.run_until(lambda: all(h.has(d) for h in others for d in digests), within_s)


def test_records_go_around_a_one_way_cut() -> None:
    """First pings find them. When the link has ended, the other nodes announce them again."""
    cluster, (origin, deaf, *_) = settled(5)
    world = cluster.world
    world.cut.add((origin.address, deaf.address))
    origin.submit("usual", "raw")
    assert world.run_until(lambda: len(deaf) == 1, 5)
    world.run(10)
    assert deaf.node_id not in origin.links
    origin.submit("later", "raw")
    assert world.run_until(lambda: len(deaf) == 2, 0.02)


def test_short_lived_records_and_tombstones_go_around_a_cut_at_once() -> None:
    """Pings would never find the first, and the second must not wait for them."""
    cluster, (origin, _, *deaf) = settled(5)
    cluster.world.cut |= {(origin.address, host.address) for host in deaf}
    origin.submit("short", "raw", 30)
    origin.retract("other")
    assert cluster.world.run_until(lambda: all(len(host) == 2 for host in deaf), 1)


def test_a_short_lived_record_is_a_sign_of_life_too() -> None:
    """It delays `Alive`. That must not make the peers announce the records before it."""
    cluster, (origin, *_) = settled(5)
    origin.submit("usual", "raw")
    cluster.world.run(0.3)
    origin.submit("short", "raw", 299)
    cluster.world.run(0.2)
    cluster.probe.reset()
    cluster.world.run(2)
    assert cluster.probe.messages["IHave"] == 0


@pytest.mark.parametrize(("ttl_s", "is_announced"), [(299, True), (300, False)])
def test_a_record_that_lives_five_minutes_is_not_announced(ttl_s: int, is_announced: bool) -> None:
    cluster, (origin, *_) = settled(5)
    origin.submit("own", "raw", ttl_s)
    cluster.world.run(5)
    assert bool(cluster.probe.messages["IHave"]) == is_announced


def slowest_repair_s(seed: int, ttl_s: int | None, skew_s: int, seconds: int = 330) -> float:
    """Post a stream while links fall silent, and return the longest time until all nodes had a record.

    The links of the first node stay up, so all nodes are always connected through it. Their clocks are up
    to `skew_s` apart.
    """
    rng, world = Random(seed), World(seed, (0.001, 0.05))
    machines = [Machine(f"10.0.0.{n}:7946", rng.randint(0, skew_s * 1000)) for n in range(rng.randint(3, 6))]
    hosts = [Host(world, machine) for machine in machines]
    world.run(10)
    on_their_way: list[bytes] = []
    slowest_s = 0.0
    for second in range(seconds + 90):
        if second < seconds:
            on_their_way.append(rng.choice(hosts).submit(str(second), "raw", ttl_s).record.digest)
        if rng.random() < 0.2:
            one, other = (host.address for host in rng.sample(hosts[1:], 2))
            pairs = {(one, other), rng.choice([(one, other), (other, one)])}
            world.cut |= pairs
            world.at(world.now_s + rng.uniform(1, 40), partial(world.cut.difference_update, pairs))
        world.run(1)
        slowest_s = max([slowest_s, *(world.now_s - world.posted[digest][1] for digest in on_their_way)])
        on_their_way = [digest for digest in on_their_way if not all(host.has(digest) for host in hosts)]
    return slowest_s


@pytest.mark.heavy
@pytest.mark.parametrize("skew_s", [0, 50])
def test_such_records_go_around_silent_links_within_a_sync_interval(skew_s: int) -> None:
    """The stream lasts longer than their TTL, so some expire while others are repaired.

    Like any record, one from a fast clock is compared only when the slower clock has passed its stamp.
    """
    assert 1 < slowest_repair_s(1, 300, skew_s) <= SYNC_INTERVAL_S + skew_s


def test_an_origin_may_die_after_its_sign_of_life() -> None:
    """That sign does not prove that its other links have delivered."""
    cluster, (origin, deaf, *_) = settled(5)
    cluster.world.cut.add((origin.address, deaf.address))
    cluster.post(origin)
    cluster.world.run(0.5)
    cluster.kill(origin)
    assert cluster.world.run_until(lambda: len(deaf) == 1, 0.1)


@pytest.mark.heavy
@pytest.mark.parametrize("cut_s", [0, 3])
def test_the_broadcast_task_of_gossip_glomers(cut_s: int) -> None:
    cluster = Cluster(Setup(25, records=450, seconds=cut_s, link_ms=100))
    cluster.join()
    report = glomers(cluster)
    assert report.complete
    assert report.messages_per_record <= (30 if cut_s else 24)
    if cut_s:
        assert 0 < report.healed_s <= 1
    else:
        assert report.later_last_p50_ms <= 105


def test_a_conflict_is_settled_although_the_winner_ends_soon() -> None:
    """Pings leave the winner out, and see only that one node lacks the loser."""
    cluster, (first, second) = settled(2)
    world = cluster.world
    world.loss = dict.fromkeys(LOST_TYPES, 1.0)
    first.submit("id", "winner", 100)
    world.run(0.01)
    second.submit("id", "loser")
    world.loss = {}
    assert world.run_until(lambda: [record.raw for record in second.listing()] == ["winner"], 20)


@pytest.mark.heavy
def test_full_peers_do_not_keep_a_node_comparing() -> None:
    """They differ forever. Each gets its turn, but most of the time stays free for other repairs."""
    world = World(1, (0.4, 0.4))
    spacious = Host(world, Machine("10.0.0.1:7946"))
    full = [Host(world, Machine(f"10.0.1.{n}:7946", limits=StoreLimits(1))) for n in range(1, 13)]
    world.run(10)
    spacious.submit("fits", "raw")
    spacious.submit("does not fit", "raw")

    partners: list[bytes | None] = []
    for _ in range(260):
        world.run(0.5)
        partners.append(spacious.engine.session_peer)

    assert set(partners) == {None, *(host.node_id for host in full)}
    assert partners.count(None) > 208


@pytest.mark.parametrize("ahead_s", [-40, 0, 40])
def test_the_only_copy_is_fetched_from_a_full_peer_whatever_its_clock_says(ahead_s):
    """The next session with a full peer is ten minutes away, so the first must leave no record out."""
    world = World(1, (0.01, 0.01))
    spacious = Host(world, Machine("10.0.0.1:7946"))
    full = Host(world, Machine("10.0.0.2:7946", ahead_s * 1000, limits=StoreLimits(1)))
    world.run(10)
    # The engine is not told of this record, as if its push had been lost.
    only_copy = full.admission.submit("only copy", "raw", None, full.now().wall_ms).record
    world.posted[only_copy.digest] = (only_copy, world.now_s)
    spacious.submit("does not fit", "raw")

    assert world.run_until(lambda: spacious.has(only_copy.digest), 120)
