"""Delays that are longer than the life of any record or node, with the default TTL.

Idle nodes ping every 2 s, so six days take minutes. Unless `DAYFLY_TEST_LONG` is set, the intervals of idle
work are stretched. The times of plans, copies and firing stay as they are.
"""

import os

import pytest

from tests.sim.later.cluster import HOUR_S, Cluster
from tests.sim.later.intervals import IDLE_INTERVALS


@pytest.fixture(autouse=True)
def _idle_rarely(monkeypatch):
    for name in () if os.environ.get("DAYFLY_TEST_LONG") else IDLE_INTERVALS:
        monkeypatch.setattr(name, 600.0)


@pytest.mark.heavy
@pytest.mark.parametrize("hours", [26, 6 * 24])
@pytest.mark.parametrize("change", ["restart all", "replace one"])
def test_a_long_delay_outlives_every_node(hours, change):
    cluster = Cluster((0, 700, -400), ttl_s=24 * HOUR_S)
    world = cluster.world
    plan = cluster.expect(cluster.first[0], "bins", hours * HOUR_S)
    cluster.expect(cluster.first[0], "cancelled", hours * HOUR_S)
    cluster.cancel(cluster.first[0], "cancelled")
    due_s = world.now_s + hours * HOUR_S
    for _ in range(6):
        cluster.run(hours * HOUR_S / 14)
        stopped = world.living() if change == "restart all" else world.living()[:1]
        for host in stopped:
            cluster.stop(host, disk=change == "restart all")
        cluster.run(hours * HOUR_S / 14)
        for host in stopped:
            cluster.start(host.machine)
    cluster.run(due_s - 1 - world.now_s)
    assert not any(host.alive for host in cluster.first)
    assert not cluster.promises.messages
    assert 0 <= cluster.run_until_shown(plan, 10) < 2
    cluster.run(24 * HOUR_S - 10)
    assert [[record.id for record in host.listing()] for host in world.living()] == [[plan.id]] * 3
    cluster.run(20)
    assert not any(host.listing() for host in world.living())
    assert list(cluster.promises.messages) == [plan.id]
