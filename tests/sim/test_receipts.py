"""Test that `?wait=all` never counts a node that does not hold the record, under all kinds of faults.

A count reaches the origin only after some time, because messages take time on each link. So the test compares
it with the nodes that held the record at some moment within that time. A node that lost the record or died
before must not be counted.

The origin learns about a broken connection after 6 to 9 s of silence. In a large cluster the same is true for
nodes behind a stopped node. So in these cases the test lets no node die or lose a record.
"""

import itertools
from dataclasses import dataclass, field
from functools import partial
from random import Random

import pytest

from cluster.protocol.engine_io import WaitEnded, WaitStarted
from cluster.protocol.messages import Message
from cluster.protocol.replica import Admitted
from storage import StoreLimits
from tests.sim.host import Host
from tests.sim.scale_probe import Probe
from tests.sim.world import Machine, World

DELAY_S = 0.001
HELD_FOR_S = 10.0
POSTS = 12

# Number of nodes, cluster sizes at which nodes change between few links and links with all, and seed. In the
# last cases each node is linked with only a few others.
SEEDS = [
    *((5, (64, 48), seed) for seed in range(4)),
    (14, (8, 6), 0),
    *(pytest.param(5, (64, 48), seed, marks=pytest.mark.heavy) for seed in range(4, 30)),
    *(pytest.param(14, (8, 6), seed, marks=pytest.mark.heavy) for seed in range(1, 10)),
]


@dataclass
class Watch:
    """A record for which a client waits, and when each node was last known to hold it."""

    origin: Host
    number: int
    digest: bytes
    held_s: dict[str, float] = field(default_factory=dict[str, float])
    most: int = 0


class Witness(Probe):
    """Note when nodes get and lose records, even if a node holds a record only for a moment."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.world = world
        self.watches: list[Watch] = []

    def heard(self, message: Message) -> None:
        """Ignore messages without records."""

    def admitted(self, host: Host, peer: bytes, admitted: Admitted) -> None:
        """Note which node holds which record now."""
        for watch in self.watches:
            if watch.digest in admitted.stored or watch.digest in admitted.lost:
                watch.held_s[host.name] = self.world.now_s


def cluster(count: int, mesh: tuple[int, int], limits: dict[int, StoreLimits]) -> tuple[World, list[Host]]:
    """Start nodes that know each other. `limits` are the store limits of nodes with small stores."""
    world = World(count, (DELAY_S, DELAY_S))
    world.mesh = mesh
    hosts = [
        Host(world, Machine(f"10.0.0.{n + 1}:7946", limits=limits.get(n, StoreLimits())))
        for n in range(count)
    ]
    partial_tier = count > mesh[0]
    assert world.run_until(
        lambda: (
            all(len(h.links) == count - 1 or partial_tier for h in hosts)
            and all(
                h.engine.hyparview.partial == partial_tier and h.engine.hyparview.size == count for h in hosts
            )
        ),
        60,
        every_s=0.1,
    )
    world.run(2)
    return world, hosts


def check_counts(world: World, hosts: list[Host], watches: list[Watch], hops: int) -> None:
    """Compare every count with the nodes that hold the record, or held it until a few packet delays ago."""
    for watch in watches:
        for host in hosts:
            if host.alive and host.has(watch.digest):
                watch.held_s[host.name] = world.now_s
        if watch.origin.paused or not watch.origin.alive:
            continue  # it cannot answer a client
        lately = world.now_s - hops * (2 * DELAY_S + 0.006)
        ((ok,), _) = watch.origin.engine.confirmations.counts(watch.number)
        assert ok <= sum(s >= lately for s in watch.held_s.values()), f"{ok} at {world.now_s}"
        assert not ok or watch.origin.has(watch.digest)
        watch.most = max(watch.most, ok)


def post(world: World, host: Host, number: int, contested: bool) -> Watch | None:
    """Post a record and wait for its count. Sometimes another client uses the same id."""
    id = f"c{number // 2}" if contested else f"{number}"
    record = host.submit(id, f"raw {number}").record
    if record is None:
        return None
    watch = Watch(host, number, record.digest, {host.name: world.now_s})
    host.feed(WaitStarted(number, [record.digest], HELD_FOR_S))
    return watch


def inject_fault(world: World, hosts: list[Host], kind: str, rng: Random) -> None:
    """Cause one fault: kill a node, stop it for a while, or cut its connection to another node for a
    while."""
    host = rng.choice([h for h in hosts if h.alive])
    other = rng.choice(hosts)
    if kind == "kill" and sum(h.alive for h in hosts) > len(hosts) // 2 and not host.paused:
        host.crash(power=True)
    elif kind == "stop" and not host.paused:
        host.pause()
        world.at(world.now_s + rng.uniform(0.01, 3), partial(host.resume, timer_first=True))
    elif kind == "cut":
        ways = {(host.address, other.address), (other.address, host.address)}
        world.cut |= ways
        world.at(world.now_s + rng.uniform(0.01, 3), lambda: world.cut.difference_update(ways))


@pytest.mark.parametrize(("nodes", "mesh", "seed"), SEEDS)
@pytest.mark.heavy
def test_no_receipt_counts_more_nodes_than_hold_the_record(
    nodes: int, mesh: tuple[int, int], seed: int
) -> None:
    """The faults are killed and stopped nodes, cut connections, full stores, and ids that several clients
    use."""
    rng = Random(f"receipts {seed}")
    world, hosts = cluster(nodes, mesh, {1: StoreLimits(records_max=4)})
    world.probe = witness = Witness(world)
    watches = witness.watches
    faults, numbers = iter(range(5)), itertools.count()
    kinds = ("cut", "stop") if seed % 2 else ("kill", "stop") if nodes < mesh[0] else ("kill",)
    for _ in range(POSTS):
        alive = [h for h in hosts if h.alive and not h.paused]
        for host in rng.sample(alive, min(2, len(alive))):
            watch = post(world, host, next(numbers), "cut" not in kinds and rng.random() < 0.3)
            if watch is not None:
                watches.append(watch)
        for step in range(40):
            if step == 1 and rng.random() < 0.5 and next(faults, None) is not None:
                inject_fault(world, hosts, rng.choice(kinds), rng)
            world.run(0.0005)
            check_counts(world, hosts, watches, hops=1 if nodes < mesh[0] else 5)
        world.run(rng.uniform(0, 0.5))
        check_counts(world, hosts, watches, hops=1 if nodes < mesh[0] else 5)

    assert max(w.most for w in watches) >= nodes - 2, "they do count"
    for watch in watches:
        watch.origin.feed(WaitEnded(watch.number))
    world.run(15)
    assert [len(h.engine.confirmations) for h in hosts if h.alive] == [0] * sum(h.alive for h in hosts)


@pytest.mark.heavy
def test_above_the_full_mesh_everybody_is_counted_once() -> None:
    """Forty nodes have few links each. For every origin the count must be exactly forty."""
    world, hosts = cluster(40, (16, 12), {})
    for number, host in enumerate(hosts[:10]):
        watch = post(world, host, number, contested=False)
        assert watch is not None
        world.run(0.2)
        assert host.engine.confirmations.counts(number) == ([40], 40)
        assert len(host.links) < 39


@pytest.mark.parametrize("is_frozen", [False, True])
@pytest.mark.heavy_after_first
def test_above_the_full_mesh_endless_questions_count_exactly(is_frozen, monkeypatch) -> None:
    """Each node evicts many questions. A frozen node is still a member, but must not be counted."""
    monkeypatch.setattr("cluster.broadcast.confirmations.ONWARD_DIGESTS_MAX", 4)
    world, hosts = cluster(6, (4, 3), {})
    if is_frozen:
        hosts[-1].pause()
    for number in range(40):
        post(world, hosts[0], number, contested=False)
        world.run(0.05)
        assert hosts[0].engine.confirmations.counts(number) == ([6 - is_frozen], 6)
        assert not hosts[0].engine.confirmations.is_short(number)
        hosts[0].feed(WaitEnded(number))
