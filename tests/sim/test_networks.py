"""A server and homes that cannot reach each other, in virtual time."""

from functools import partial
from itertools import combinations

import pytest
from msgspec.structs import replace

from cluster.engine.engine import EngineConfig
from cluster.protocol import engine_io as io
from cluster.protocol.messages import LINKS_FEATURE, LOOPBACK_FEATURE
from cluster.status import peer_views
from tests.sim.host import Host
from tests.sim.plan import Options
from tests.sim.run import run_seed
from tests.sim.world import Machine, World

DELAY_S = 0.01


def hub(homes=8):
    world = World(1, (DELAY_S, DELAY_S), multicast=False)
    machines = [Machine(f"10.0.0.{n + 1}:7946") for n in range(homes + 1)]
    world.walls = {frozenset((a.address, b.address)) for a, b in combinations(machines[1:], 2)}
    server = Host(world, machines[0])
    hosts = [Host(world, machine, (server.address,)) for machine in machines[1:]]
    world.run(30)
    return world, server, hosts


def counted(host, *, records=1, within_s=5 * DELAY_S):
    """Post and wait. Return the lowest count, and the number of nodes."""
    numbers = []
    for part in range(0, records, 256):
        ids = [f"{host.world.now_s} {part + n}" for n in range(min(256, records))]
        digests = [host.submit(id, "raw").record.digest for id in ids]
        numbers.append(host.world.events * 100 + len(numbers))
        host.feed(io.WaitStarted(numbers[-1], digests, 2.0))
        host.world.run(DELAY_S / 4)
    host.world.run(within_s)
    counts = [host.engine.confirmations.counts(number) for number in numbers]
    return min(min(ok) for ok, _ in counts), counts[0][1]


def shown(host):
    return {view.name or view.address: view for view in peer_views(host.engine, {}, {}, host.now())}


def stop(world, host, server):
    host.crash(power=True)
    link = server.links[host.node_id]
    link.state = "over"
    del server.links[host.node_id]
    server.feed(io.LinkDown(host.node_id, "the node is shutting down", stopped=True))
    world.run(1)


def test_a_record_goes_from_home_to_home_in_two_hops_and_is_confirmed_by_name():
    world, server, (home, *others) = hub()
    assert counted(home) == (9, 9)
    assert max(world.latencies_s) == pytest.approx(2 * DELAY_S)
    assert world.totals["payloads"] == 8
    views = shown(home)
    assert {(views[h.name].state, views[h.name].via) for h in others} == {("member", server.name)}
    assert len(views) == 8


@pytest.mark.heavy
def test_a_large_batch_is_confirmed_through_the_server():
    _, _, (home, *_) = hub(2)
    assert counted(home, records=5120, within_s=1.0) == (3, 3)


def test_a_large_text_is_fetched_hop_by_hop_without_a_timer():
    world, _, (home, *_) = hub()
    home.submit("large", "x" * 100_000)
    world.run(7 * DELAY_S)
    assert len(world.latencies_s) == 8


@pytest.mark.heavy
def test_what_a_home_took_while_it_was_away_reaches_all_at_its_return():
    world, server, (laptop, *others) = hub()
    world.cut = {(laptop.address, server.address), (server.address, laptop.address)}
    world.run(120.4)
    assert laptop.engine.isolated
    assert counted(laptop) == (1, 2)
    world.cut.clear()

    assert world.run_until(lambda: laptop.links, 5)
    assert world.run_until(lambda: all(len(h) == 1 for h in others), 0.5)
    assert {view.state for h in world.living() for view in shown(h).values()} == {"up", "member"}


def test_a_new_home_never_counts_only_itself_and_the_server():
    world, server, homes = hub(3)
    machine = Machine("10.0.0.99:7946")
    world.walls |= {frozenset((machine.address, h.address)) for h in homes}
    new = Host(world, machine, (server.address,))
    assert counted(new, within_s=0) == (1, 2)
    assert world.run_until(lambda: new.links, 1)
    assert counted(new, within_s=0.5) == (5, 5)


def test_a_wait_that_began_without_a_link_counts_all_nodes_once_it_is_back():
    world, server, (laptop, *_) = hub(3)
    world.cut = {(laptop.address, server.address), (server.address, laptop.address)}
    world.run(120)
    laptop.feed(io.WaitStarted(1, [laptop.submit("note", "raw").record.digest], 30.0))
    world.cut.clear()
    world.run(6)
    assert laptop.engine.confirmations.counts(1) == ([4], 4)


def test_a_wait_that_began_before_the_table_had_arrived_counts_the_whole_chain():
    world = World(1, (DELAY_S, DELAY_S), multicast=False)
    machines = [Machine(f"10.0.0.{n + 1}:7946") for n in range(5)]
    pairs = combinations(enumerate(machines), 2)
    world.walls = {frozenset((a.address, b.address)) for (i, a), (j, b) in pairs if j > i + 1}
    hosts = [Host(world, machines[0])]
    for machine in machines[1:]:
        world.run(10)
        hosts.append(Host(world, machine, (hosts[-1].address,)))
    new, feed = hosts[-1], hosts[-1].feed

    def ask_at_the_first_link(event):
        feed(event)
        if isinstance(event, io.LinkUp):
            feed(io.WaitStarted(1, [new.submit("note", "raw").record.digest], 30.0))

    new.feed = ask_at_the_first_link
    world.run(2)
    assert new.engine.confirmations.counts(1) == ([5], 5)


def test_a_silent_home_counts_until_it_is_lost_and_can_then_be_forgotten_everywhere():
    world, server, (home, silent, third) = hub(3)
    silent.crash(power=False)
    assert counted(home) == (3, 4)
    world.run(20)  # These links are beyond a LAN, so a ping has 15 s for its answer.
    assert counted(home) == (3, 3)
    assert [shown(h)[silent.name].state for h in (server, home, third)] == ["lost"] * 3

    home.feed(io.Forget(silent.name))
    world.run(5)
    assert [len(shown(h)) for h in (server, home, third)] == [2, 2, 2]


def test_a_forgotten_home_that_returns_is_reported_when_it_is_lost_again():
    world, server, (home, laptop) = hub(2)
    for _ in range(2):
        world.cut = {(laptop.address, server.address), (server.address, laptop.address)}
        world.run(20)
        assert [shown(h)[laptop.name].state for h in (server, home)] == ["lost"] * 2
        home.feed(io.Forget(laptop.name))
        world.run(1)
        world.cut.clear()
        world.run(10)


def test_a_node_that_is_heard_and_cannot_be_dialled_is_reported_without_a_break():
    world = World(1, (DELAY_S, DELAY_S), multicast=False)
    machines = [Machine(f"10.0.0.{n}:7946") for n in (1, 2)]
    world.walls = {frozenset(m.address for m in machines)}
    one, other = (Host(world, machine) for machine in machines)
    heard = []
    for second in range(210):
        if second in (0, 30, 60, 90, 120):
            one.feed(io.BeaconReceived(other.node_id, other.address))
        world.run(1)
        heard.append(list(one.engine.membership.candidates.heard_in_vain(one.now())))
    assert heard[5:190] == [[other.address]] * 185
    assert heard[-1] == []


def test_a_stopped_home_does_not_count_and_is_no_fault():
    world, server, (home, stopped) = hub(2)
    stop(world, stopped, server)
    assert counted(home) == (2, 2)
    world.run(299)
    for host in (server, home):
        views = shown(host)
        assert len(views) == 2
        assert (views[stopped.name].state, round(views[stopped.name].left_s)) == ("stopped", 300)
    stop(world, home, server)
    assert not server.engine.isolated


def test_a_restart_leaves_no_ghost():
    world, server, (home, old) = hub(2)
    old.crash(power=False)
    world.run(1)
    new = Host(world, old.machine, (server.address,))
    world.dark.clear()
    world.run(30)
    assert set(shown(home)) == {server.name, new.name}
    assert set(shown(server)) == {home.name, new.name}


@pytest.mark.heavy
def test_an_idle_hub_sends_no_entries_and_seldom_dials_hidden_nodes():
    world, _, homes = hub(3)
    world.run(1200)
    lines, dials = [], homes[0].dials
    world._watch = lines.append
    world.run(1200)
    assert {line.split()[-1] for line in lines} <= {"Ping", "Pong", "Peers"}
    assert homes[0].dials - dials <= 2 * 4


@pytest.mark.heavy
@pytest.mark.parametrize("shape", ["star", "chain", "two sites", "random"])
def test_every_promise_holds_in_any_connected_graph(shape):
    for seed in range(2):
        report = run_seed(seed, Options(nodes=6, records=30, seconds=8, shape=shape))
        assert report.failure is None
        assert report.totals["probe copies"] <= 1.1 * report.totals["probe receivers"] > 0


def test_a_restarted_server_awaits_the_homes_that_it_cannot_dial(monkeypatch):
    hello = Host.hello
    features = [LINKS_FEATURE, LOOPBACK_FEATURE]
    monkeypatch.setattr(Host, "hello", lambda *given: replace(hello(*given), features=features))
    world, server, (home,) = hub(1)
    assert server.engine.roster.has_callers
    server.crash(power=True)
    monkeypatch.setattr("tests.sim.host.EngineConfig", partial(EngineConfig, had_callers=True))
    server = Host(world, server.machine)
    assert counted(server, within_s=0) == (1, 2)
    world.run(5)
    stop(world, home, server)
    assert not server.engine.isolated
    assert not server.engine.roster.has_callers


def test_dropping_the_entry_of_a_dead_node_is_no_change_of_the_graph():
    world, _, (home, dead) = hub(2)
    dead.crash(power=True)
    world.run(5)
    version = home.engine.topology.version
    world.run(120)
    assert dead.node_id not in home.engine.topology.entries
    assert home.engine.topology.version == version


@pytest.mark.parametrize("is_off", [False, True])
def test_a_saved_address_counts_as_heard_if_its_node_is_reached_through_others(is_off):
    """`dayfly join` saves the addresses of the inviter's peers, which the new node may be unable to dial."""
    world, server, (home,) = hub(1)
    if is_off:
        home.crash(power=True)
        world.run(60)
    machine = Machine("10.0.0.9:7946")
    world.walls.add(frozenset((machine.address, home.address)))
    new = Host(world, machine, (server.address,), saved=(home.address,))
    world.run(10)
    assert new.engine.contacts(new.now()).unheard == is_off
