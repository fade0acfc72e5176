"""The phone still rings after the registry was damaged, filled, flooded or restored."""

import pytest
from structlog.testing import capture_logs

from cluster.registry.loss import Repair
from cluster.registry.quotas import QUOTAS
from node.admission import PostedRecord, Submission
from node.apps.alerts.checks.schedule import Schedule
from node.apps.alerts.status.registry import room_warnings
from node.data.saved_registry import SavedRegistry
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.lasting.promises import Report
from tests.sim.notify.cluster import NotifyCluster

NIGHTLY = Schedule(0, "30 2 * * 1-5", 3_600_000, "Europe/Berlin", 4 * 3_600_000)


def table_of(host):
    return host.engine.registry_table


def assert_at_rest(cluster):
    assert len({table_of(host).hashes for host in cluster.world.living()}) == 1


def limit_share(monkeypatch, kind, **limits):
    monkeypatch.setitem(QUOTAS, kind, QUOTAS[kind]._replace(**limits))


def expect(cluster, host, name, text="missing", within_s=300):
    """Define a check as `dayfly expect` does, and return the warning or the reason of the refusal."""
    due_ms = host.wall_ms() + within_s * 1000
    done = host.plans.schedule(name, PostedRecord(text), due_ms, "back", check_schedule=every(within_s))
    if isinstance(done, Submission):
        return done.verdict.reason
    cluster.promises.reports[name].append(Report(done.plan.planned, due_ms, done.plan.planned))
    return done.warning


# --- damage ---------------------------------------------------------------------------------------------


def crash_with_damage(cluster, host, snapshot, path, damage):
    """Kill a node, and damage one of the files that it would have left. Return what they have lost."""
    files = SavedRegistry(path.parent)
    files.write(snapshot)
    files.append(sorted(set(table_of(host)) - set(snapshot), key=lambda entry: entry.version))
    cluster.stop(host)
    path.write_bytes(damage(path.read_bytes()))
    with capture_logs():
        cluster.restore(host.machine, (cluster.backup(host)[0], files.read()))
    return files.loss


def start_with_loss(cluster, machine, loss):
    host = cluster.start(machine)
    repair = Repair(loss, table_of(host))
    host.engine.registry.on_compared = repair.note_comparison
    return host, repair


def test_a_cut_snapshot_keeps_the_destination_and_the_check_until_a_peer_repairs_it(tmp_path):
    cluster = NotifyCluster((0, 0), ttl_s=DAY_S)
    pi, nas = cluster.first
    cluster.define(pi, "jobs/nightly", NIGHTLY)
    cluster.hold(pi, "jobs/other/", 3_600)
    cluster.run(5)
    cluster.stop(nas)
    loss = crash_with_damage(cluster, pi, list(table_of(pi)), tmp_path / "registry.jsonl", lambda d: d[:-20])
    pi, repair = start_with_loss(cluster, pi.machine, loss)
    cluster.run(70)
    cluster.ping(pi, "jobs/nightly")
    cluster.wait_for(cluster.post(pi), 30)
    assert pi.checks.pauses.until("jobs/other/job", pi.wall_ms())
    assert not repair.is_complete()
    nas = cluster.start(nas.machine)
    cluster.run(30)
    assert repair.is_complete()
    assert pi.checks.definition("jobs/nightly").schedule == NIGHTLY
    assert nas.checks.definition("jobs/nightly").schedule == NIGHTLY


DAMAGES = {
    "cut": lambda data: data[: data.index(b'["check/')],
    "changed": lambda data: data.replace(b'["check/', b'["chock/'),
    "zeroed": lambda data: bytes(len(data)),
}


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("damage", "laptop_is_new"), [("cut", False), ("changed", False), ("changed", True), ("zeroed", True)]
)
def test_a_peer_that_lacks_the_lost_changes_is_no_repair(damage, laptop_is_new, tmp_path):
    cluster = NotifyCluster(ttl_s=DAY_S, laptops=(2,))
    pi, nas, laptop = cluster.first
    cluster.stop(laptop, "leave", disk=not laptop_is_new)
    cluster.run(5)
    snapshot = list(table_of(pi))
    cluster.define(pi, "jobs/nightly", NIGHTLY)
    cluster.run(1)
    cluster.hold(pi, "jobs/other/", 3_600)
    cluster.run(1)
    cluster.stop(nas)
    loss = crash_with_damage(cluster, pi, snapshot, tmp_path / "registry-log.jsonl", DAMAGES[damage])
    pi, repair = start_with_loss(cluster, pi.machine, loss)
    laptop = cluster.start(laptop.machine)
    cluster.run(10)
    cluster.hold(laptop, "news/", 3_600)
    cluster.cut(laptop)
    cluster.run(20)
    cluster.heal()
    cluster.run(40)
    assert_at_rest(cluster)
    assert not repair.is_complete()
    cluster.start(nas.machine)
    cluster.run(30)
    assert repair.is_complete()
    assert pi.checks.definition("jobs/nightly").schedule == NIGHTLY


@pytest.mark.heavy
def test_one_machines_registry_brings_back_a_cluster_that_was_lost():
    cluster = NotifyCluster((0, 0))
    pi, nas = cluster.first
    cluster.define(pi, "router/alive", every(200))
    cluster.run(5)
    _, registry = cluster.backup(pi)
    cluster.stop(nas, disk=False)
    cluster.stop(pi)
    cluster.restore(pi.machine, ((), registry))
    cluster.start(pi.machine)
    nas = cluster.start(nas.machine)
    cluster.run(30)
    cluster.ping(nas, "router/alive")
    cluster.run(220)
    assert cluster.receiver.texts().count("missing") == 1


# --- a greedy client ------------------------------------------------------------------------------------


def test_a_destination_a_pause_and_a_machine_spread_when_checks_have_filled_their_share(monkeypatch):
    limit_share(monkeypatch, "check", bytes=40_000)
    monkeypatch.setattr("cluster.registry.table.MERGED_BYTES_MAX", 30_000)
    cluster = NotifyCluster()
    ash, birch, cedar = cluster.first
    cluster.stop(cedar, "leave", disk=False)
    warnings = [expect(cluster, ash, f"a/{number}", "x" * 7_700) for number in range(8)]
    assert warnings[0] == ""
    assert "of the registry" in warnings[-1]
    cluster.add_rule("second")
    cluster.hold(ash, "ops/old", 3_600)
    cedar = cluster.start(cedar.machine)
    cluster.run(30)
    for host in (ash, birch, cedar):
        assert set(host.forwarder.senders) == {"phone", "second"}
        assert host.checks.pauses.until("ops/old", host.wall_ms())
        assert [machine.is_present for machine in host.engine.machines.others()] == [True, True]
        assert all(machine.value.down_after_ms for machine in host.engine.machines.others())
        assert "the registry is full" in room_warnings(table_of(host))[0].found
    cluster.wait_for(cluster.post(cedar), 10, "second")


def test_a_flood_of_resumed_pauses_brings_back_no_destination(monkeypatch):
    monkeypatch.setattr("cluster.registry.tombstones.TOMBSTONES_MAX", 8)
    cluster = NotifyCluster((0, 0))
    ash, birch = cluster.first
    cluster.add_rule("old")
    cluster.stop(birch, "leave")
    ash.write([table_of(ash).tombstone("rule/old", ash.wall_ms())])
    for number in range(20):
        cluster.run(0.1)
        cluster.hold(ash, f"a/{number}/", 60)
        cluster.release(ash, f"a/{number}/")
    birch = cluster.start(birch.machine)
    cluster.run(30)
    cluster.wait_for(cluster.post(birch), 10)
    assert set(birch.forwarder.senders) == {"phone"}
    assert cluster.receiver.texts("old") == []
    assert_at_rest(cluster)


def test_a_check_past_the_limit_is_refused_until_there_is_room(monkeypatch):
    limit_share(monkeypatch, "check", entries=2)
    cluster = NotifyCluster((0, 0))
    ash, birch = cluster.first
    for name in ("a/1", "a/2"):
        cluster.define(ash, name, every(DAY_S))
    cluster.run(60)
    assert cluster.receiver.texts() == []  # Every job is still watched.
    assert "the cluster has 2 checks" in expect(cluster, birch, "ops/short", "short is late", 20)
    assert "the cluster has 2 checks" in expect(cluster, birch, "ops/month", within_s=31 * DAY_S)
    assert room_warnings(table_of(birch))[0].found == "the registry is full: the cluster has 2 checks"
    cluster.run(60)
    assert birch.plans.names("ops/") == []
    (told,) = cluster.receiver.texts()
    assert "does not watch some jobs, because the cluster has 2 checks; retract some checks" in told
    cluster.stop(birch, "leave")
    birch = cluster.start(birch.machine)
    cluster.run(60)
    assert cluster.receiver.texts() == [told]
    cluster.end(ash, "a/1")
    cluster.run(120)
    assert cluster.receiver.texts()[1:] == [f"{told.split()[0]} has room for checks again"]
    assert room_warnings(table_of(birch)) == []
    assert expect(cluster, birch, "ops/month", within_s=31 * DAY_S) == ""
