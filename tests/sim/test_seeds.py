"""Run whole clusters under faults that a seed draws, and test the simulator itself.

A failure shows the seed and its random choices. `python scripts/simulate.py --seed N --trace` repeats exactly
the same events. tests/planted shows that these checks find bugs.
"""

from collections import Counter
from functools import cache

import pytest

from cluster.protocol.codec import encode
from cluster.protocol.messages import Message, Peers, Ping
from tests.seeds import seeds
from tests.sim.checks import anytime
from tests.sim.faults import MENU
from tests.sim.host import Host
from tests.sim.plan import MANY_NODES, NODES_MAX, Options
from tests.sim.run import Report, run_seed
from tests.sim.wire import Endpoint
from tests.sim.world import Machine, Violation, World
from validator import Record, sign

EFFECTS = ("frames lost", "garbage refused", "degraded", "full")
SEEDS = 100
# Number of seeds in one test.
CHUNK = 10

# Run a seed, or return the report of its first run.
report_of = cache(run_seed)


@pytest.mark.parametrize("first", range(0, SEEDS, CHUNK))
@pytest.mark.heavy
def test_every_promise_holds_whatever_the_seed_draws(first: int) -> None:
    """No check fails during the faults, after them, or at the end."""
    check([report_of(seed) for seed in range(first, first + CHUNK)])


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.heavy
def test_every_promise_holds(seed: int) -> None:
    """The same for single seeds, which `SEEDS` and `scripts/simulate.py --all` choose."""
    report = report_of(seed)
    assert report.failure is None, "\n".join(told(report))
    assert report.delivered == report.due


@pytest.mark.parametrize(
    "numbers", [range(3), pytest.param(range(3, CHUNK), marks=pytest.mark.heavy)], ids=["first", "more"]
)
def test_every_promise_holds_in_small_clusters(numbers) -> None:
    """Small clusters have the same faults, and take a fraction of the time."""
    check([run_seed(seed, Options(nodes=6)) for seed in numbers])


def check(reports: list[Report]) -> None:
    """Check that no seed has failed, and that all records have arrived."""
    assert "\n".join(line for r in reports if r.failure for line in told(r)) == ""
    assert sum(r.posted for r in reports) > CHUNK
    assert all(r.delivered == r.due for r in reports)


def told(report: Report) -> list[str]:
    """Return what a developer needs to examine a failed seed."""
    return [f"seed {report.seed} failed {report.failure}", *report.plan.lines()]


@pytest.mark.heavy
@pytest.mark.timeout(1800)
def test_clusters_are_of_every_size_and_every_fault_strikes_the_large_ones_too() -> None:
    """A fault that no seed chooses would test nothing."""
    reports = [report_of(seed) for seed in range(SEEDS)]
    sizes = Counter(len(r.plan.machines) for r in reports)
    assert (min(sizes), max(sizes)) == (5, NODES_MAX)
    for least in (0, MANY_NODES):
        struck = sum((r.totals for r in reports if len(r.plan.machines) >= least), start=Counter[str]())
        for seed in range(SEEDS, SEEDS + 30):  # few of the drawn clusters are large
            if all(struck[name] for name in (*(f"fault {fault}" for fault in MENU), *EFFECTS)):
                break
            report = run_seed(seed, Options(nodes=MANY_NODES, records=20))
            assert report.failure is None
            struck += report.totals
        assert {name for name in MENU if struck[f"fault {name}"]} == set(MENU)
        assert min(struck[name] for name in EFFECTS) > 0


@pytest.mark.parametrize("seed", [3, 14])
@pytest.mark.heavy
def test_the_same_seed_gives_the_same_events_and_another_seed_others(seed: int) -> None:
    """Otherwise nobody could examine a failed seed."""
    lines: list[str] = []
    first, second, other = run_seed(seed), run_seed(seed, watch=lines.append), run_seed(seed + 1)
    assert (first.hash, first.events) == (second.hash, second.events)
    assert len(lines) > 100
    assert first.hash != other.hash


def test_nodes_find_each_other_although_the_first_introductions_were_lost() -> None:
    """Without multicast, nodes learn of each other only from the node that they have joined."""
    world = World(0, multicast=False)
    world.loss = {encode(Peers([]))[4]: 1.0}
    hosts = [Host(world, Machine(f"10.0.0.{n}:7946"), ("10.0.0.1:7946",)) for n in (1, 2, 3)]
    world.run(10)
    assert [len(host.links) for host in hosts] == [2, 1, 1]
    world.loss = {}
    assert world.run_until(lambda: all(len(host.links) == 2 for host in hosts), 60)


def test_a_record_nobody_posted_is_caught() -> None:
    """The test puts a record into a store without posting it."""
    world = World(0)
    host = Host(world, Machine("10.0.0.1:7946"))
    host.store.add(Record.of("id", "raw", sign("raw"), host.now().wall_ms), host.now().wall_ms)
    with pytest.raises(Violation, match="nobody posted"):
        anytime(world)


def test_garbage_costs_its_sender_the_link_and_nobody_else() -> None:
    """A node has two links. It closes the one on which garbage arrives and keeps the other."""
    world = World(0)
    good, bad, other = (Host(world, Machine(f"10.0.0.{n}:7946")) for n in (1, 2, 3))
    assert world.run_until(lambda: all(len(h.links) == 2 for h in (good, bad, other)), 10)
    bad.links[good.node_id].spoil(b"\xff" * 10, harmful=True)
    world.run(1)
    assert list(good.links) == [other.node_id]
    good.submit("id", "raw")
    world.run(1)
    assert len(other.listing()) == 1


def test_within_a_connection_nothing_is_lost_or_overtaken_by_a_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short cut only delays data, in order. A longer one would close the link."""
    world = World(0, (0.001, 0.2))
    a, b = (Host(world, Machine(f"10.0.0.{n}:7946")) for n in (1, 2))
    assert world.run_until(lambda: bool(a.links and b.links), 10)
    world.run(1)
    arrived: list[int] = []
    take = b.receive

    def tapped(endpoint: Endpoint, message: Message) -> None:
        if isinstance(message, Ping) and message.seq >= 1000:
            arrived.append(message.seq)
        else:
            take(endpoint, message)

    monkeypatch.setattr(b, "receive", tapped)
    world.cut.add((a.address, b.address))
    for seq in range(1000, 1050):
        frame = Ping(seq, 0, 0, 0, 0, 0, bytes(16))
        assert len(encode(frame)) < 100
        a.links[b.node_id].outbox.send(frame)
        a.links[b.node_id].write()
        world.run(0.05)
    assert not arrived
    world.cut.clear()
    world.run(1)
    assert arrived == list(range(1000, 1050))
