"""What the phone hears when most machines go missing at once."""

import pytest

from cluster.engine.contacts import WAKING_S
from tests.sim.notify.cluster import WEBHOOK
from tests.sim.notify.house import House


def house_of(count):
    house = House((0,) * count)
    house.add_rule("hook", WEBHOOK)
    house.run(WAKING_S)
    return house


@pytest.mark.heavy
def test_a_small_group_says_once_that_it_may_be_cut_off():
    house = house_of(5)
    small, large = house.first[:2], house.first[2:]
    for host in small:
        house.cut(host, *(other.machine for other in large))
    house.run(35)
    a, b, c, d, e = (host.address for host in house.first)
    assert sorted(house.receiver.texts()) == [
        f"{a} is down",
        f"{b} is down",
        f"{c}, {d} and {e} are down, or {a} and {b} may be cut off",
    ]
    assert sorted(house.receiver.texts("hook")) == [f"{name} is down" for name in (a, b, c, d, e)]
    house.heal()
    house.run(60)
    words, _ = house.last_words()
    assert [word for word, _ in words.values()] == ["up"] * 5


@pytest.mark.heavy
def test_eight_of_twelve_die_then_a_ninth_and_seven_return():
    house = house_of(12)
    hosts = house.first

    def down():
        words, needless = house.last_words()
        assert not needless
        return {name for name, (word, _) in words.items() if word == "down"}

    def names(some):
        return {f"nodes/{host.address}" for host in some}

    for host in hosts[:8]:
        house.stop(host, "power")
    house.run(30)
    (folded,) = house.receiver.texts()
    assert folded.endswith("may be cut off")
    assert down() == names(hosts[:8])
    house.stop(hosts[8], "power")
    house.run(30)
    assert house.receiver.texts()[1:] == [f"{hosts[8].address} is down"]
    for host in hosts[:7]:
        house.start(host.machine)
    house.run(60)
    assert down() == names(hosts[7:9])
    assert len(house.receiver.texts("hook")) == 16


class LargeHouse(House):
    """Its nodes have partial views."""

    def _new_machine(self, n, offset_ms):
        self.world.mesh = 4, 3
        return super()._new_machine(n, offset_ms)


@pytest.mark.heavy
def test_a_small_part_of_a_large_cluster_says_once_that_it_may_be_cut_off(monkeypatch):
    monkeypatch.setattr("tests.sim.checks.unlinked", lambda world: [])  # It expects a full mesh.
    house = LargeHouse((0,) * 20)
    house.run(10)
    line = house.in_line()
    small, large = line[-3:], line[:-3]
    for host in small:
        house.cut(host, *(other.machine for other in large))
    house.run(45)
    *single, folded = house.receiver.texts()
    assert sorted(single) == sorted(f"{host.address} is down" for host in small)
    down, group = folded.split(" are down, or ")
    assert all(host.address in down for host in large)
    assert all(host.address in group for host in small)
