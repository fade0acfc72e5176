"""Above `--mesh-max`, `?wait=all` on a node that has just started waits for exactly the nodes that run."""

import itertools
from functools import partial

import pytest

from cluster.protocol import engine_io as io
from cluster.service import LEAVING
from tests.seeds import seeds
from tests.sim.host import Host
from tests.sim.world import Machine, World

MESH = (8, 6)

STEP_S = 0.1


class Cluster:
    """Nodes that join the first and the last machine."""

    def __init__(self, seed, count):
        self.world = World(seed, (0.001, 0.005), multicast=False)
        self.world.mesh = MESH
        self.addresses = [f"10.0.1.{number + 1}:7946" for number in range(count)]
        self._numbers = itertools.count()
        for address in self.addresses:
            self.start(address)
            self.world.run(0.05)
        self.world.run(65)

    def start(self, address):
        return Host(self.world, Machine(address), (self.addresses[0], self.addresses[-1]))

    def stop(self, address):
        host = self.world.host_at(address)
        host.feed(io.Stopping())
        for link in host.links.values():
            link.close("leaving", LEAVING)
        host.crash(power=True)

    def ask(self, host):
        """Post a record with `wait=all`, and return the number of its question."""
        number = next(self._numbers)
        host.feed(io.WaitStarted(number, [host.submit(str(number), "raw").record.digest], 2.0))
        return number

    def receipt(self, host, number):
        (ok,), of = host.engine.confirmations.counts(number)
        host.feed(io.WaitEnded(number))
        return ok, of

    def judge_receipts(self, seconds):
        """Keep posting on the nodes that start from now on. Return how many receipts were complete."""
        world = self.world
        since_s = world.now_s
        complete = 0
        for _ in range(round(seconds / STEP_S)):
            new = [host for host in world.living() if host.started_s >= since_s and host.engine.ready]
            if not new:
                world.run(STEP_S)
                continue
            host = world.rng.choice(new)
            connected = len(self._reached(host))
            number = self.ask(host)
            world.run(STEP_S)
            ok, of = self.receipt(host, number)
            if ok == of:
                complete += 1
                assert of >= connected, f"{host} says {ok} of {of}, but {connected} nodes are connected"
        return complete

    def _reached(self, host):
        found = [host]
        for each in found:
            for link in each.links.values():
                other = link.peer_end.host
                if other.alive and other not in found and self.world.passes(each.address, other.address):
                    found.append(other)
        return found


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("stopped_before", [0, 2])
def test_a_restarted_node_does_not_wait_for_nodes_that_have_stopped(stopped_before):
    cluster = Cluster(0, 9)
    for address in cluster.addresses[3 : 3 + stopped_before]:
        cluster.stop(address)
    cluster.stop(cluster.addresses[1])
    cluster.world.run(1)
    host = cluster.start(cluster.addresses[1])
    cluster.world.run(3)
    cluster.stop(cluster.addresses[2])
    cluster.world.run(1)

    number = cluster.ask(host)
    cluster.world.run(0.5)
    assert cluster.receipt(host, number) == (8 - stopped_before, 8 - stopped_before)


# In seed 1100000001, a node lists a newcomer while it still goes by an estimate of the cluster's size.
@pytest.mark.parametrize(
    "seed", [*seeds(4, quick=0), pytest.param(1100000001, id="estimate", marks=pytest.mark.heavy)]
)
def test_no_receipt_omits_a_connected_node_during_a_mass_restart(seed):
    cluster = Cluster(seed, 14)
    world = cluster.world
    spread_s = world.rng.choice((0.5, 3, 10))
    for address in world.rng.sample(cluster.addresses, world.rng.choice((7, 12, 13, 14))):
        if seed % 2:
            cluster.stop(address)
        else:
            world.host_at(address).crash(power=True)
        world.at(world.now_s + world.rng.uniform(0.1, spread_s), partial(cluster.start, address))

    assert cluster.judge_receipts(25)


# In seed 7, a new node in a full mesh of four learns of the other side only through a peer.
@pytest.mark.parametrize("seed", [*seeds(3, quick=0), pytest.param(7, id="mesh", marks=pytest.mark.heavy)])
def test_no_receipt_omits_a_connected_node_while_a_split_heals(seed):
    cluster = Cluster(seed, 14)
    world = cluster.world
    size = world.rng.choice((4, 7, 10))
    world.sides = {address: int(number < size) for number, address in enumerate(cluster.addresses)}
    world.run(world.rng.choice((5, 40, 200)))
    for address in (cluster.addresses[1], cluster.addresses[-2]):
        cluster.stop(address)
        world.at(world.now_s + world.rng.uniform(0.1, 4), partial(cluster.start, address))
    world.at(world.now_s + world.rng.uniform(0, 8), world.sides.clear)

    assert cluster.judge_receipts(35)
