"""A check on values, while these follow one that a clock has stamped ahead."""

import pytest

from tests.sim.clocks.cluster import ClockCluster
from tests.sim.lasting.cluster import every

NAME = "home/temp"
PERIOD_S, AHEAD_S = 60, 600


def states(cluster):
    return {host.state(NAME) for host in cluster.world.living()}


def after_a_clock_that_was_ahead():
    cluster = ClockCluster()
    host = cluster.first[0]
    cluster.define(host, NAME, every(PERIOD_S, values=True))
    cluster.set_clocks(AHEAD_S)
    cluster.run(8)
    cluster.set(host, NAME)
    cluster.run(2)
    cluster.set_clocks(0)
    cluster.run(8)
    return cluster, host


@pytest.mark.heavy
def test_the_values_keep_the_check_up_on_all_nodes_and_end_a_failure():
    cluster, host = after_a_clock_that_was_ahead()
    since_s = cluster.world.now_s
    for step in range(AHEAD_S // 20 + 6):
        if step == 9:
            cluster.ping(host, NAME, "broken")
            cluster.run(20)
            assert states(cluster) == {"failed"}
        cluster.set(host, NAME)
        cluster.run(20)
        assert states(cluster) == {"up"}, step
    assert cluster.heard(since_s) == ["broken", "back"]


@pytest.mark.heavy
@pytest.mark.parametrize("state", ["late", "failed"])
def test_the_values_are_no_new_reports_when_their_time_comes(state):
    cluster, host = after_a_clock_that_was_ahead()
    for _ in range(3):
        cluster.set(host, NAME)
        cluster.run(20)
    if state == "failed":
        cluster.ping(host, NAME, "broken")
    cluster.run(2 * PERIOD_S)
    since_s, before = cluster.world.now_s, states(cluster)
    assert "up" not in before
    for _ in range(AHEAD_S // 10):
        cluster.run(10)
        assert states(cluster) == before
    assert cluster.heard(since_s) == []
