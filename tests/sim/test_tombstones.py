"""Test short TTLs and tombstones in cases that random seeds seldom meet."""

import pytest

from tests.sim.checks import different, sync_rounds
from tests.sim.host import Host
from tests.sim.world import Machine, World

TTL_MS = 600_000


def linked(*offsets_ms: int, ttl_ms: int) -> tuple[World, list[Host]]:
    """Start one node for each clock, and link all of them."""
    world = World(1, (0.001, 0.01), ttl_ms=ttl_ms)
    hosts = [Host(world, Machine(f"10.0.0.{n + 1}:7946", ms)) for n, ms in enumerate(offsets_ms)]
    assert world.run_until(lambda: all(len(h.links) == len(hosts) - 1 for h in hosts), 10)
    return world, hosts


def test_a_node_that_was_cut_off_is_told_of_tombstones_that_end_soon() -> None:
    """Its text has less than two minutes left, which a session behind a backlog leaves out."""
    world, (one, other) = linked(0, 0, ttl_ms=TTL_MS)
    one.latest_tombstones = lambda count_max: []  # The session must find those that no offer has.
    one.submit("id", "a secret")
    world.run(1)
    world.cut |= {(one.address, other.address), (other.address, one.address)}
    one.retract("id")
    world.run(TTL_MS / 1000 - 100)
    assert (len(one.listing()), len(other.listing())) == (0, 1)
    world.cut.clear()
    assert world.run_until(lambda: bool(one.links and other.links), 60)
    assert world.run_until(lambda: not other.listing(), 3), "the text is still listed"
    assert one.page() == other.page() != []


@pytest.mark.heavy
def test_the_ends_of_short_lives_are_not_taken_for_differences() -> None:
    """The clocks differ by 50 s, so records leave the stores at different moments. Once the last one is
    posted, no reconciliation must start.
    """
    world, hosts = linked(-25_000, 0, 25_000, ttl_ms=86_400_000)
    for number in range(200):
        world.rng.choice(hosts).submit(f"{number}", "raw", world.rng.randint(10, 300))
        world.run(0.02)
    world.run(5)
    before = sync_rounds(world)
    for _ in range(70):
        world.run(5)
        assert different(world, {}) == []
    assert sync_rounds(world) == before
    assert [len(host) for host in hosts] == [0, 0, 0]
