"""Slow is not lost. Each test also fails if a node closes a link that works (`SiteHost`)."""

import pytest

from tests.sim.thin.costs import DUPLICATE_SHARE_MAX, short_lived_batches
from tests.sim.thin.sites import Sites


def linked(*link, compresses=False):
    sites = Sites(*link, compresses=compresses)
    vps = sites.start("vps")
    shop = sites.start("shop")
    sites.await_links(20)
    sites.world.run(10)
    return sites, vps, shop


def arrives(host, digest, within_s):
    return host.world.run_until(lambda: host.has(digest), within_s)


def test_a_frame_arrives_in_parts_at_the_rate_of_the_wire():
    sites, vps, shop = linked(64, 700, 2)
    before_bytes = sites.uplink.carried_bytes
    (digest,) = shop.post(sites.texts(1, 60_000))

    for _ in range(5):
        assert not arrives(vps, digest, 1)
        assert sites.world.now_s - vps.engine.membership.peers[shop.node_id].heard_s < 0.2

    took_s = 5 + sites.converge(10)
    assert took_s == pytest.approx(0.35 + (sites.uplink.carried_bytes - before_bytes) / 8_000, abs=0.5)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("queue_s", [3, 6])
def test_an_upload_ends_no_link(queue_s):
    sites, _, shop = linked(2000, 150, queue_s)
    sites.uplink.upload_since_s = sites.world.now_s
    sites.world.run(600)

    shop.post(sites.texts(1))
    sites.converge(3 * queue_s)


def test_an_idle_link_outlasts_the_backoff_of_tcp_when_others_suddenly_fill_the_queue():
    """No round trip can warn of it: the first ping that meets the full queue is dropped, five times."""
    sites, vps, shop = linked(256, 150, 1)
    links = dict(vps.links), dict(shop.links)
    sites.cut()
    sites.world.run(13)
    sites.heal()
    sites.world.run(10)
    assert (vps.links, shop.links) == links


@pytest.mark.heavy
def test_late_pongs_do_not_silence_the_receiver_of_a_burst():
    """The path is so short that it has the timeouts of a LAN."""
    sites, vps, shop = linked(256, 1, 1)
    shop.post(sites.texts(300, 5_000))
    receiver = shop.engine.membership.peers[vps.node_id]
    assert not sites.world.run_until(lambda: sites.world.now_s - receiver.heard_s >= 6, 60)
    assert len(vps) == 300


def test_nodes_link_beside_an_upload():
    sites, _, _ = linked(2000, 150, 6)
    sites.uplink.upload_since_s = sites.world.now_s
    sites.pause()
    sites.heal()
    sites.await_links(60)


@pytest.mark.parametrize("round_trip_ms", [1600, 3000])
def test_nodes_link_and_repair_over_a_long_round_trip(round_trip_ms):
    sites, _, shop = linked(64, round_trip_ms, 1)
    shop.store_unannounced(sites.texts(5))
    sites.converge(40)
    assert sites.duplicates == 0


@pytest.mark.heavy
@pytest.mark.parametrize("restarted", [None, "vps", "shop"])
@pytest.mark.parametrize(("count", "length"), [(1_500, 600), (100, 10_000)])
def test_each_window_brings_new_records(restarted, count, length):
    """A window has room for about a quarter of the records."""
    sites, vps, shop = linked(64, 150, 1)
    sites.pause()
    sites.post_on_both(shop, vps, sites.texts(count, length), every=count // 10)

    while len(vps) < count + 10:
        before = len(vps)
        sites.window(30)
        assert len(vps) >= min(before + count // 10, count + 10)
        if restarted == "vps":
            vps = sites.restart(vps)
        elif restarted == "shop":
            shop = sites.restart(shop)
    assert len(shop) == count + 10


@pytest.mark.heavy
@pytest.mark.parametrize("link", [(256, 150, 1), (64, 700, 2)], ids=str)
@pytest.mark.parametrize("is_cut", [True, False], ids=["backlog", "burst"])
def test_a_record_crosses_the_link_once(link, is_cut):
    sites, vps, shop = linked(*link)
    shop.post(sites.texts(1_500, 20))
    sites.converge(60)
    if is_cut:
        sites.pause()
    shop.post(sites.texts(1_200, 1_000))
    sites.world.run(1)
    vps.post(sites.texts(5))
    if is_cut:
        sites.heal()

    sites.converge(240)
    sites.world.run(60)
    assert sites.duplicates <= 0.05 * 1_200


def test_a_short_lived_batch_crosses_the_link_once():
    sites, _, shop = linked(128, 20, 1)
    assert short_lived_batches(sites, shop, 100, 4_000, 2) <= DUPLICATE_SHARE_MAX


@pytest.mark.heavy
@pytest.mark.parametrize("link", [(64, 700, 2), (128, 150, 1), (256, 150, 1)], ids=str)
def test_a_long_text_crosses_once_and_is_not_taken_for_a_wrong_clock(link):
    """Pings wait behind the text, on the thinnest link for longer than clocks may differ."""
    sites, _, shop = linked(*link)
    shop.post(sites.texts(1, 1_000_000))
    sites.world.run(2)
    shop.post(sites.texts(1, priority="5"))

    sites.converge(1_200_000 / sites.uplink.bytes_per_s)
    sites.world.run(150)
    assert sites.duplicates == 0


def test_a_new_node_is_not_ready_while_a_long_text_arrives():
    sites = Sites(64, 700, 2)
    sites.start("vps").post(sites.texts(1, 1_000_000))
    shop = sites.start("shop")

    assert sites.world.run_until(lambda: shop.engine.ready, 160)
    assert len(shop) == 1
    assert not shop.engine.gaps


@pytest.mark.heavy
@pytest.mark.parametrize(("count", "length"), [(1_000, 2_000), (2, 1_000_000)])
def test_a_slow_peer_stalls_no_repair_between_others(count, length):
    """Both nodes of one site are catching up with the other site, which takes minutes."""
    sites, vps, shop = linked(64, 150, 1)
    neighbour = sites.start("vps")
    sites.await_links(20)
    sites.pause()
    shop.post(sites.texts(count, length))
    sites.heal()
    sites.await_links(60)
    sites.world.run(10)

    (missed,) = neighbour.store_unannounced(sites.texts(1))
    assert arrives(vps, missed.digest, 45)
    assert len(vps) <= count


@pytest.mark.heavy
@pytest.mark.parametrize("mesh", [(64, 48), (4, 3)], ids=["full mesh", "partial views"])
def test_a_new_node_copies_from_one_far_peer_at_a_time(mesh):
    sites = Sites(256, 150, 1)
    sites.world.mesh = mesh
    hosts = [sites.start("vps") for _ in range(6)]
    sites.await_links(60)
    hosts[0].post(sites.texts(200, 5_000))
    sites.converge(5)

    sites.start("shop")
    sites.converge(50)
    sites.world.run(10)
    assert sites.downlink.carried_bytes < 1.2 * 200 * 5_000


def test_urgent_records_overtake_a_burst_and_keep_their_order():
    sites, vps, shop = linked(256, 150, 1)
    shop.post(sites.texts(1_000, 2_000))
    sites.world.run(2)
    (first,) = shop.post(sites.texts(1, 5_000, priority="4"))
    (second,) = shop.post(sites.texts(1, priority="5"))

    assert arrives(vps, second, 10)
    assert vps.has(first)
    assert len(vps) < 500


def test_a_flood_of_urgent_records_starves_no_other():
    sites, vps, shop = linked(256, 150, 1)
    shop.post(sites.texts(1_000, 3_000, priority="5"))
    (ordinary,) = shop.post(sites.texts(1))
    assert arrives(vps, ordinary, 30)


@pytest.mark.heavy
@pytest.mark.parametrize("link", [(2000, 700, 1), (256, 150, 1)], ids=str)
def test_a_catch_up_fills_the_link_and_a_fresh_post_overtakes_it(link):
    sites = Sites(*link)
    vps = sites.start("vps")
    vps.post(sites.texts(1_000, 5_000))
    shop = sites.start("shop")
    sites.await_links(10)
    start_s = sites.world.now_s
    sites.world.run(5)

    (fresh,) = vps.post(sites.texts(1))
    assert arrives(shop, fresh, 5)
    assert len(shop) < 1_000

    sites.converge(200)
    capacity_bytes = (sites.world.now_s - start_s) * sites.downlink.bytes_per_s
    assert sites.downlink.carried_bytes >= 0.7 * capacity_bytes
    assert sites.duplicates <= 50


@pytest.mark.heavy
def test_a_backlog_behind_a_shared_history_is_copied_and_not_listed():
    sites, vps, shop = linked(2000, 700, 1)
    sites.share(sites.texts(3_100, 20))
    sites.pause()
    sites.post_on_both(shop, vps, sites.texts(3_000, 20), every=150)
    sites.heal()

    sites.converge(30)
    assert vps.engine.totals()["asked_total"] < 500


@pytest.mark.heavy
def test_single_posts_that_wait_are_compressed_together():
    """Uncompressed, they are over twice what the link carries."""
    sites, _, shop = linked(64, 150, 1, compresses=True)
    for sale in sites.sales(800):
        shop.post([sale])
        sites.world.run(1 / 80)
    sites.converge(8)


def test_of_a_slow_links_overflow_only_urgent_records_are_announced(monkeypatch):
    monkeypatch.setattr("cluster.links.outbox.PUSH_BYTES_MAX", 200_000)
    monkeypatch.setattr("cluster.links.outbox.URGENT_RESERVE_BYTES", 0)
    sites, vps, shop = linked(128, 150, 1)
    shop.post(sites.texts(1_500))
    (alert,) = shop.post(sites.texts(1, 60_000, priority="5"))

    assert sites.world.run_until(lambda: vps.engine.totals()["asked_total"], 10)
    assert vps.engine.totals()["missing"] == 1
    assert arrives(vps, alert, 15)
    sites.converge(90)


@pytest.mark.heavy
@pytest.mark.parametrize("compresses", [True, False])
def test_more_pushes_than_the_link_carries_do_not_starve_a_catch_up(compresses):
    sites, vps, shop = linked(128, 150, 1, compresses=compresses)
    sites.pause()
    backlog = shop.post(sites.texts(20, 13_000))
    sites.heal()
    for _ in range(100):
        shop.post(sites.texts(1, 13_000))
        sites.world.run(0.5)
    assert all(map(vps.has, backlog))


def test_shops_on_separate_links_catch_up_side_by_side():
    sites = Sites(2000, 1600, 1)
    vps = sites.start("vps")
    shops = [sites.start(f"shop {number}") for number in range(6)]
    sites.cut()
    sites.share(sites.texts(1))
    backlogs = [shop.post(sites.texts(40)) for shop in shops]
    sites.heal()
    sites.await_links(30)

    # New links wait for 6 s, and a catch-up takes three round trips.
    assert sites.world.run_until(lambda: len(vps) > sum(map(len, backlogs)), 14)


def test_an_empty_server_copies_the_history_from_one_shop():
    sites = Sites(128, 150, 1)
    vps = sites.start("vps")
    first, second = sites.start("shop"), sites.start("kiosk")
    second.store.add_many(first.store_unannounced(sites.texts(100, 5_000)), second.now().wall_ms)

    assert sites.world.run_until(lambda: vps.engine.ready and len(vps) == 100, 60)
    assert sites.duplicates == 0


@pytest.fixture
def proxied(monkeypatch):
    """Let all connections pass through a local proxy that buffers 2 MiB."""
    monkeypatch.setattr("tests.sim.wire.UNSENT_BYTES", 2 << 20)
    monkeypatch.setattr("tests.sim.wire.SOCKET_BYTES", 2 << 20)
    monkeypatch.setattr("tests.sim.wire.Endpoint.kernel_rtt_s", 0.0001)


def test_pages_do_not_pile_up_in_a_proxy(proxied):
    sites, vps, shop = linked(128, 150, 1)
    sites.pause()
    shop.post(sites.texts(200, 5_000))
    sites.heal()
    sites.world.run(20)

    (alert,) = shop.post(sites.texts(1, priority="5"))
    assert arrives(vps, alert, 10)
    assert 0 < len(vps) < 200


def test_a_far_link_through_a_proxy_outlasts_a_stall(proxied):
    sites, vps, shop = linked(128, 150, 1)
    links = dict(vps.links), dict(shop.links)
    sites.cut()
    sites.world.run(8)
    assert (vps.links, shop.links) == links


def test_a_past_stall_does_not_delay_the_notice_of_a_pulled_plug_on_a_lan():
    sites, vps, shop = linked(1_000_000, 1, 1)
    pinger, other = sorted((vps, shop), key=lambda host: host.node_id)
    peer = pinger.engine.membership.peers[other.node_id]
    sites.world.run_until(lambda: peer.open_pings, 5)
    sites.cut()
    sites.world.run(3.5)
    sites.heal()
    sites.world.run(6)

    assert pinger.engine.membership.peers[other.node_id] is peer
    sites.cut()
    assert sites.world.run_until(lambda: not pinger.links, 6.5)
