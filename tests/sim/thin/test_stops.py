"""A stop without a disk succeeds only if each record is on a node that stays."""

from random import Random

import pytest

from cluster.protocol.messages import Leaving
from cluster.quorum import QuorumQueries
from node.admission import PostedRecord
from node.replication.duty import State, Takers
from node.replication.hand_over import POLL_S
from node.replication.last_records import ENDING_MS, LastRecords
from tests.seeds import seeds
from tests.sim.thin.sites import Sites


class Stop:
    """Drives the real duty as `HandOver` does, and ends the host when that is over."""

    def __init__(self, sites, host):
        self._host = host
        self.state = State.MOVING
        self.held = host.page()
        self._takers = Takers(host.engine.membership.peers, host.engine.full_stores.peers)
        quorum = QuorumQueries(host.engine, host.feed)
        self._records = LastRecords(
            host, host.ttl_ms, self._takers, quorum, self._send, lambda peer: sites.uplink.carried_bytes
        )
        for peer in list(host.links):
            self._send(peer, Leaving())
        self._step()

    def _send(self, peer, message):
        self._host._send(peer, message)
        self._host.links[peer].write()

    def _step(self):
        host = self._host
        self._takers.update(host.now())
        self.state = self._records.step(host.now())
        if self.state is State.MOVING:
            host.world.at(host.world.now_s + POLL_S, self._step)
        else:
            host.crash(power=False)  # It says nothing more, as if its goodbye were slow.


def linked(link=(256, 150, 1), *, shops=1, offset_ms=0, **options):
    sites = Sites(*link, **options)
    hosts = [sites.start("vps", offset_ms), *(sites.start("shop") for _ in range(shops))]
    sites.await_links(60)
    sites.world.run(10)
    return sites, *hosts


def stop(sites, hosts, stays):
    """Stop the hosts together. Return whether all have succeeded, and check that this is no lie."""
    stops = [Stop(sites, host) for host in hosts]
    assert sites.world.run_until(lambda: all(each.state is not State.MOVING for each in stops), 600)
    if any(each.state is State.STALLED for each in stops):
        return False
    lasts_ms = max(host.now().wall_ms for host in (*hosts, stays)) + ENDING_MS
    lasting = [record for each in stops for record in each.held if record.ends_at(stays.ttl_ms) > lasts_ms]
    assert [record.id for record in lasting if not stays.has(record.digest)] == [], "a false success"
    return True


def store_stamped(host, ahead_s, count=1):
    """Store records whose stamps lie so far ahead of the clock, or behind it. No push carries them."""
    wall_ms = host.now().wall_ms + round(ahead_s * 1000)
    posts = [PostedRecord("text", f"stamped/{wall_ms}/{number}") for number in range(count)]
    records = [each.record for each in host.admission.submit_many(posts, wall_ms)]
    host.world.posted |= {record.digest: (record, host.world.now_s) for record in records}


def await_agreement(sites, host, peer):
    link, since_s = host.engine.membership.peers[peer.node_id], sites.world.now_s
    assert sites.world.run_until(lambda: link.agreement.reaches(since_s + 1), 60)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("after_s", [6, 0, 2, 4, 8, 12])
@pytest.mark.parametrize("phase_s", [1.9, 0.6, 1.2])
def test_a_stop_behind_a_burst_delivers_every_record(phase_s, after_s):
    sites, vps, shop = linked()
    sites.world.run(phase_s)
    shop.post(sites.texts(600, 1_000))
    sites.world.run(after_s)
    assert stop(sites, [shop], vps)


@pytest.mark.parametrize("ahead_s", [-600, 30], ids=["arrived after the ping", "stamped after the window"])
def test_a_stop_delivers_a_record_that_the_last_agreement_has_left_out(ahead_s):
    sites, vps, shop = linked()
    if ahead_s > 0:
        store_stamped(shop, ahead_s)
    await_agreement(sites, shop, vps)
    if ahead_s < 0:
        store_stamped(shop, ahead_s)
    assert stop(sites, [shop], vps)


def test_a_stop_waits_for_a_record_that_ends_too_soon_for_a_slow_link_to_compare_it():
    sites, vps, shop = linked((256, 5_000, 1))
    sites.world.run(30)
    shop.post(sites.texts(2_000, 20))  # The stop reads the last arrivals in any case.
    sites.converge(120)
    store_stamped(shop, 19 - shop.ttl_ms / 1000)
    lost = shop.page()[0]
    link = shop.engine.membership.peers[vps.node_id]
    assert sites.world.run_until(lambda: link.agreement.seq == shop.last_seq(), 10)
    vps.crash(power=False)
    assert not vps.has(lost.digest)
    assert lost.ends_at(shop.ttl_ms) > shop.now().wall_ms + ENDING_MS
    assert Stop(sites, shop).state is State.MOVING


def test_a_stop_waits_for_values_that_the_peer_takes_only_as_their_time_comes():
    sites, vps, shop = linked((100_000, 2, 1))
    for step in range(60):
        store_stamped(shop, 59 + step / 10, 100)
    assert stop(sites, [shop], vps)


def test_a_stop_fails_for_a_value_that_lies_too_far_ahead_for_the_peer():
    sites, vps, shop = linked()
    store_stamped(shop, 3_600)
    await_agreement(sites, shop, vps)
    assert not stop(sites, [shop], vps)


def test_a_frozen_peer_that_has_agreed_costs_a_stop_no_time():
    sites, vps, shop = linked()
    shop.post(sites.texts(100))
    await_agreement(sites, shop, vps)
    vps.crash(power=False)
    assert Stop(sites, shop).state is State.DONE


def test_two_nodes_that_stop_at_once_do_not_rely_on_their_agreement():
    sites, vps, *shops = linked(shops=2)
    shops[0].post(sites.texts(1_000, 1_000))
    await_agreement(sites, *shops)
    await_agreement(sites, *shops[::-1])
    assert len(vps) < 1_000
    assert stop(sites, shops, vps)


@pytest.mark.parametrize("seed", seeds(30, quick=3))
def test_no_stop_succeeds_with_a_record_missing(seed):
    rng = Random(seed)
    link = (rng.choice([128, 256, 2_000]), rng.choice([20, 150, 700]), rng.choice([0.4, 1, 3]))
    offset_ms = rng.choice([0, 0, 3_000, -3_000, 20_000, -20_000])
    sites, vps, *shops = linked(link, shops=rng.randint(1, 2), offset_ms=offset_ms, seed=seed)
    for _ in range(rng.randint(1, 4)):
        shop = rng.choice(shops)
        match rng.choice(["burst", "burst", "short-lived", "lost push", "old", "ahead"]):
            case "burst":
                shop.post(sites.texts(rng.randint(50, 600), 1_000))
            case "short-lived":
                shop.post([PostedRecord("text", f"short/{rng.random()}", ttl=rng.choice([20, 600]))])
            case "lost push":
                shop.store_unannounced(sites.texts(3))
            case "old":
                store_stamped(shop, -rng.uniform(5, 600))
            case "ahead":
                store_stamped(shop, rng.uniform(3, 35))
        sites.world.run(rng.choice([0, rng.uniform(0, 12)]))
    if is_frozen := rng.random() < 0.2:
        vps.crash(power=False)
    has_succeeded = stop(sites, shops, vps)
    assert has_succeeded or is_frozen, "it has given up on a peer that works"
