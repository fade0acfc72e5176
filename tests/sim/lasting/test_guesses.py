"""A node that has lost a definition guesses one from the plan. The guess must not spread."""

import pytest

from node.apps.alerts.checks.schedule import Schedule
from tests.sim.lasting.cluster import CheckCluster

NAME = "jobs/nightly"
NIGHTLY = Schedule(0, "30 2 * * 1-5", 3_600_000, "Europe/Berlin", 4 * 3_600_000)


@pytest.mark.parametrize("is_retracted", [False, True])
def test_a_guess_loses_against_a_definition_and_a_tombstone(is_retracted):
    cluster = CheckCluster((0, 0), ttl_s=86_400)
    damaged, whole = cluster.first
    cluster.define(damaged, NAME, NIGHTLY)
    cluster.run(10)
    cluster.stop(damaged, "leave")
    if is_retracted:
        cluster.end(whole, NAME)
    cluster.stop(whole, "leave")
    cluster.restore(damaged.machine, (cluster.backup(damaged)[0], ()))
    cluster.skip(3_600)
    alone = cluster.start(damaged.machine)
    cluster.run(30)
    reported_ms = alone.wall_ms()
    alone.plans.report(NAME, alone.status(NAME).check)
    assert alone.checks.definition(NAME).schedule.within_ms
    cluster.start(whole.machine)
    cluster.run(30)
    for host in cluster.world.living():
        check = host.checks.definition(NAME)
        assert (check and check.schedule) == (None if is_retracted else NIGHTLY)
        if not is_retracted:
            assert host.status(NAME).report.due_at == NIGHTLY.due_ms(reported_ms), "it would ring falsely"
