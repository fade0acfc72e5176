from functools import partial

import pytest

from node.node import Node, system_clock


@pytest.fixture
def pass_time(monkeypatch):
    """Make the nodes of `live` ready. Return a function that moves their clock on, and rings what is due."""
    ahead_ms = 0

    def clock():
        now = system_clock()
        return type(now)(s=now.s, wall_ms=now.wall_ms + ahead_ms)

    def pass_time(node, seconds):
        nonlocal ahead_ms
        ahead_ms += seconds * 1000
        now = clock()
        node.plans.scheduler.alarms.fire_due(now.wall_ms, now.wall_ms, 100)
        node.plans.scheduler.tick(node.cluster.contacts(now), now)

    monkeypatch.setattr(Node, "ready", True)
    monkeypatch.setattr("tests.api.live.Node", partial(Node, clock=clock))
    return pass_time
