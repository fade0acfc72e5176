"""Forwarding on nodes that have memory for only two records."""

from contextlib import ExitStack, closing

import pytest

from storage import StoreLimits
from tests.contracts.stores import EvictingStore
from tests.sim.notify.cluster import WEBHOOK, NotifyCluster
from tests.sim.notify.host import NotifyHost
from tests.storage.reads import Reads

LONG = "x" * 2_000


@pytest.fixture(autouse=True)
def _evicting(monkeypatch):
    with ExitStack() as stores:

        def make(host, ttl_ms, limits):
            return stores.enter_context(closing(EvictingStore(ttl_ms, limits or StoreLimits())))

        monkeypatch.setattr(NotifyHost, "store_type", make)
        yield


def post_to_wait(cluster, host):
    """Post an alert, and let the host take it into its backlog."""
    record = cluster.post(host, LONG)
    host.sender().read(host.now())
    return record


def test_the_backlog_holds_no_text_and_reads_no_other_topic():
    cluster = NotifyCluster((0,), WEBHOOK)
    (host,) = cluster.first
    reads = Reads(host.store)
    for _ in range(5):
        cluster.post(host, LONG, topic="logs")
    record = post_to_wait(cluster, host)
    (item,) = host.sender().backlog
    assert LONG not in repr(item)
    assert reads.count == 1
    cluster.wait_for(record, 2)


@pytest.mark.parametrize("prefixes", [("home/door",), ("backup", "home/door")])
def test_a_value_on_the_disk_is_forwarded_by_its_name(prefixes):
    cluster = NotifyCluster((0,), WEBHOOK)
    cluster.add_rule("house", WEBHOOK, prefixes=prefixes)
    (host,) = cluster.first
    record = cluster.post(host, LONG, topic="home", series="door")
    cluster.post(host, LONG, topic="logs")  # The newest record alone would be read without any index.
    cluster.wait_for(record, 5, "house")


def test_a_person_gets_the_name_of_an_unreadable_alert():
    cluster = NotifyCluster((0,))
    (host,) = cluster.first
    post_to_wait(cluster, host)
    Reads(host.store).fail()
    cluster.run(2)
    assert cluster.receiver.texts()[0].startswith("alerts/0 (its text cannot be read from the disk of ")


def test_a_webhook_gets_an_unreadable_record_from_the_next_node():
    cluster = NotifyCluster((0, 0), WEBHOOK)
    sender, other = cluster.in_line()
    record = cluster.post(other, LONG)
    sender.sender().is_busy = True
    cluster.run(0.5)
    Reads(sender.store).fail()
    sender.sender().is_busy = False
    cluster.wait_for(record, 3)
    assert "disk I/O error" in other.view().last_error


def test_alerts_pass_one_that_cannot_be_read_which_follows_when_the_disk_works():
    cluster = NotifyCluster((0,), WEBHOOK)
    (host,) = cluster.first
    reads = Reads(host.store)
    reads.fail()
    unread = cluster.post(host, LONG)
    cluster.wait_for(cluster.post(host), 2)
    reads.mend()
    cluster.wait_for(unread, 15)
    assert not cluster.receiver.repeats()


def test_unreadable_records_that_wait_for_a_webhook_do_not_hold_up_a_new_alert():
    cluster = NotifyCluster((0,), WEBHOOK)
    (host,) = cluster.first
    unread = [post_to_wait(cluster, host) for _ in range(8)]
    reads = Reads(host.store)
    reads.fail()
    cluster.run(0.2)
    cluster.wait_for(cluster.post(host, "disk full", tags="command-failed"), 3)
    reads.mend()
    for record in unread:
        cluster.wait_for(record, 70)
    assert not cluster.receiver.repeats()
