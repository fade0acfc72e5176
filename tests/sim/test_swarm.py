"""The swarm comes close to the best possible time, and survives every fault. All times are simulated."""

import pytest

from cluster.files.availability import COMPLETE
from tests.seeds import seeds
from tests.sim.swarm import CHUNK_S, SwarmWorld, run_swarm_seed
from validator.manifest import CHUNK_BYTES

CHUNKS = 128
# The origin must send each chunk once.
BEST_S = CHUNKS * CHUNK_S
SEEDS = seeds(30)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", SEEDS)
def test_all_nodes_get_all_chunks_that_survive(seed) -> None:
    run_swarm_seed(seed)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(("count", "slow", "bound"), [(5, 0, 1.1), (10, 0, 1.2), (10, 1, 1.4)])
def test_all_nodes_get_a_file_nearly_as_soon_as_one_could(count: int, slow: int, bound: float) -> None:
    world = SwarmWorld(count)
    origin, *others = [world.join(CHUNK_S * (10 if n >= count - slow else 1)) for n in range(count)]
    world.upload(origin, CHUNKS)
    world.run(1.25 * BEST_S)
    world.kill(origin)
    assert world.run(BEST_S)
    assert all(spread.state == COMPLETE for node in others for spread in node.swarm.files.values())
    assert max(node.done_s for node in others) <= bound * BEST_S
    # Only the last few chunks are fetched twice.
    assert sum(node.received for node in others) <= (CHUNKS + 3) * len(others)


def test_a_reader_and_a_small_file_do_not_wait_for_a_large_file() -> None:
    world = SwarmWorld(0)
    origin, node = world.join(), world.join()
    world.upload(origin, CHUNKS)
    world.run(1)
    world.upload(origin, 1)
    world.run(4 * CHUNK_S)
    large, small = node.swarm.files.values()
    assert small.state == COMPLETE
    node.swarm.reads(large, "client", 100)
    world.run(4 * CHUNK_S)
    assert large.holds(100)


@pytest.mark.parametrize("sources", [1, 2])
def test_a_late_node_gets_most_of_a_gigabit_at_30_ms(monkeypatch, sources):
    monkeypatch.setattr("tests.sim.swarm.DELAY_S", 0.015)
    chunk_s = CHUNK_BYTES * 8 / 1e9
    world = SwarmWorld(0)
    origin, *_ = [world.join(chunk_s) for _ in range(2)]
    world.upload(origin, CHUNKS)
    assert world.run(10)
    if sources == 1:
        world.kill(origin)
    late, began_s = world.join(chunk_s), world.now_s
    assert world.run(10)
    assert 0 < late.done_s - began_s < CHUNKS * chunk_s / 0.8


def test_on_a_late_node_a_smaller_file_does_not_wait_for_the_pipeline_of_a_large_one():
    world = SwarmWorld(0)
    origin, first = world.join(), world.join()
    world.upload(origin, CHUNKS)
    assert world.run(2 * BEST_S)
    world.kill(origin)
    late = world.join()
    world.run(1)
    world.upload(first, 1)
    world.run(4 * CHUNK_S)
    assert [file.state == COMPLETE for file in late.swarm.files.values()] == [False, True]


def test_readers_of_two_files_take_turns():
    world = SwarmWorld(0)
    origin, node = world.join(), world.join()
    for chunks in (CHUNKS, CHUNKS + 1):
        world.upload(origin, chunks)
    world.run(1)
    files = [*node.swarm.files.values()]
    before = [file.count(file.bits) for file in files]
    for file in files:
        node.swarm.reads(file, "client", 100)
    world.run(20 * CHUNK_S)
    assert min(file.count(file.bits) - count for file, count in zip(files, before, strict=True)) >= 8


def test_small_files_share_their_round_trips_while_a_large_file_travels():
    world = SwarmWorld(0)
    origin, node = world.join(), world.join()
    world.upload(origin, CHUNKS)
    world.run(1)
    for _ in range(600):
        world.upload(origin, 1, small=True)
    world.run(3 * CHUNK_S)  # two chunks are on their way; 600 round trips would take 12 such times
    assert {node.swarm.files[content].state for content in world.small} == {COMPLETE}
