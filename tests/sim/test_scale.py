"""Test a simulated cluster of 300 nodes: records travel along a tree, and the tree is repaired after
crashes.

Two things differ from reality, to save time. In clusters above 64 nodes, nodes already have few links at the
smaller size `MESH`, because linking 64 nodes with each other takes longer than the rest of the test. And the
300 nodes share one member list (tests/sim/scale_members.py). `scripts/simulate.py --scenario` runs the
same with a thousand nodes and without these changes (docs/reference/performance.md).
"""

import gc
from dataclasses import dataclass, replace
from random import Random

import pytest

from cluster.membership.member_list import FACT_S, FACT_TTL_PERIODS
from tests.sim.scale import Cluster, Setup
from tests.sim.scale_kills import WITHIN_S, origin_dies
from tests.sim.scale_overlay import Graph, changed_share, flood, islands
from tests.sim.scale_report import Report
from tests.sim.scale_scenarios import churn, crash, partition, steady

MESH = (16, 12)

NODES = 300
KILLS = 12


@dataclass(frozen=True, slots=True)
class Large:
    """The results of one large cluster: first without faults, then after a crash."""

    steady: Report
    crash: Report


@pytest.fixture(scope="module")
def large() -> Large:
    """Simulate the cluster once for all tests, because this takes many seconds."""
    cluster = Cluster(Setup(nodes=NODES, records=8, seconds=0.8, mesh=MESH, shared=True))
    gc.disable()  # collecting garbage of so many nodes takes long and frees little
    try:
        cluster.join()
        return Large(steady(cluster), crash(cluster))
    finally:
        gc.enable()


@pytest.mark.heavy
def test_300_nodes_all_get_every_record_over_few_links(large: Large) -> None:
    """All nodes are connected, although each has only about ten links."""
    report = large.steady
    assert (report.living, report.delivery_percent, report.complete) == (NODES, 100, True)
    assert report.overlay.islands == 1
    assert report.overlay.links_max <= 16


@pytest.mark.heavy
def test_after_an_origins_first_record_hardly_a_payload_is_sent_twice(large: Large) -> None:
    """The first record goes over all links. Later records use the tree, and need hardly more hops."""
    report = large.steady
    assert report.first.redundancy > 1
    assert report.later.redundancy <= 0.05
    assert report.later.last_hop_max <= 2 * report.later.flood_hop_max
    assert report.later.stretch_max <= 2


@pytest.mark.heavy
def test_three_nodes_of_ten_die_at_once_and_the_others_get_the_next_record_within_60_ms(
    large: Large,
) -> None:
    """The crash cuts the tree in about thirty places. Nodes repair it with announcements and requests. A
    link takes 1 ms."""
    report = large.crash
    assert report.living == NODES - NODES * 3 // 10
    assert (report.delivery_percent, report.complete, report.lost) == (100, True, 0)
    assert report.first.max_ms <= 60
    assert report.later.max_ms <= 60


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("nodes", "mesh"),
    [(16, (64, 48)), (32, MESH), (32, (64, 48)), (128, MESH)],
    ids=str,
)
def test_what_any_survivor_of_a_dying_origin_saw_all_survivors_have_within_a_second(
    nodes: int, mesh: tuple[int, int]
) -> None:
    """Origins die at random moments while they send, by a kill or a power loss, in small and large
    clusters."""
    cluster = Cluster(Setup(nodes=nodes, records=KILLS, mesh=mesh))
    cluster.join()
    report = origin_dies(cluster)
    assert report.kills == KILLS
    assert report.power_losses >= KILLS // 10
    assert report.seen >= KILLS // 2
    assert report.incomplete == 0
    assert report.tail_max_ms <= 1000 * WITHIN_S


@pytest.mark.parametrize(
    "mesh",
    [pytest.param((64, 48), marks=pytest.mark.heavy, id="full mesh"), pytest.param(MESH, id="partial")],
)
@pytest.mark.heavy
def test_halves_that_were_cut_off_from_each_other_have_all_of_both_after_the_heal(
    mesh: tuple[int, int],
) -> None:
    """Clients post on both sides of the cut. After the nodes have connected again and reconciled, no node
    lacks a record."""
    cluster = Cluster(Setup(nodes=30, records=20, seconds=20, origins=4, mesh=mesh))
    cluster.join()
    report = partition(cluster)
    assert report.overlay.islands >= 2
    assert (report.delivery_percent, report.complete, report.lost) == (100, True, 0)
    assert report.sync_rounds > 0


@pytest.mark.heavy
def test_a_cluster_whose_nodes_come_and_go_loses_no_record_that_another_node_had() -> None:
    """A third of the nodes is replaced within twenty seconds. Origins are among them."""
    cluster = Cluster(Setup(nodes=30, records=40, seconds=20, origins=4, churn=1.0, mesh=MESH))
    cluster.join()
    report = churn(cluster)
    assert len(cluster.world.hosts) > 30
    assert (report.living, report.complete) == (30, True)
    assert report.delivery_percent == 100


@pytest.mark.parametrize("shared", [False, True], ids=["gossiped", "shared"])
@pytest.mark.heavy
def test_gossiped_or_given_the_member_list_leads_to_the_same_kind_of_cluster(shared: bool) -> None:
    """Figures from a simulation with a shared member list must be as good as with real messages."""
    cluster = Cluster(Setup(nodes=30, records=5, seconds=1, mesh=MESH, shared=shared))
    cluster.join()
    hosts = cluster.world.living()
    assert cluster.run_until(lambda: {len(h.engine.members) for h in hosts} == {30}, 1.2 * FACT_S, "", 0.1)
    report = steady(cluster)
    assert all(h.engine.hyparview.partial for h in cluster.world.living())
    assert (report.delivery_percent, report.overlay.islands) == (100, 1)
    assert report.overlay.links_max <= 10
    assert report.later.redundancy <= 0.05
    ended = cluster.world.living()[-1]
    cluster.kill(ended)
    cluster.run(FACT_S * FACT_TTL_PERIODS + 2, "forgetting")
    assert all(ended.node_id not in h.engine.members for h in cluster.world.living())


# --- the simulation itself ------------------------------------------------------------------------------


@pytest.mark.heavy
def test_the_same_setup_gives_the_same_report_and_another_seed_another() -> None:
    """So every surprising figure can be reproduced and examined."""
    setup = Setup(nodes=20, records=5, seconds=1, loss=0.1, mesh=MESH)

    def run(setup: Setup) -> tuple[Report, str]:
        cluster = Cluster(setup)
        cluster.join()
        return steady(cluster), cluster.world.hash

    assert run(setup) == run(setup)
    assert run(setup)[1] != run(replace(setup, seed=1))[1]


def test_flooding_a_ring_takes_half_its_length_and_an_island_is_not_reached() -> None:
    """Check the computation of flooding on a graph with a known answer."""
    ring: Graph = {bytes([i]): [bytes([(i - 1) % 10]), bytes([(i + 1) % 10])] for i in range(10)}
    ring[b"alone"] = []
    flooded = flood(ring, bytes([3]), (0.001, 0.001), Random(0))
    assert (flooded.reached, flooded.last_hops) == (10, 5)
    assert flooded.last_s == pytest.approx(0.005)
    assert islands(ring) == 2


def test_the_share_of_changed_links_counts_those_that_came_and_those_that_went() -> None:
    """The simulation uses this share to find out whether a cluster has settled."""
    before: Graph = {b"a": [b"b"], b"b": [b"a"], b"c": []}
    after: Graph = {b"a": [b"c"], b"b": [], b"c": [b"a"]}
    assert changed_share(before, before) == 0
    assert changed_share(before, after) == 2
