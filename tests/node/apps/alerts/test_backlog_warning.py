"""When the status says that a node is behind a peer, or a peer behind the node."""

import pytest

from cluster.engine.contacts import Contact
from cluster.protocol.engine_io import LinkDown
from cluster.status import PeerView
from node.apps.alerts.status.links import backlog_warnings
from node.apps.alerts.status.peer_warnings import trailing_warnings
from tests.fakes.mesh import Mesh


@pytest.mark.parametrize("in_sync", [False, None], ids=["differs", "not compared on this link"])
@pytest.mark.parametrize(
    ("age_s", "can_agree", "warns"), [(59, True, False), (60, True, True), (600, False, False)]
)
def test_the_warning_comes_after_a_minute_if_the_nodes_can_agree(in_sync, age_s, can_agree, warns):
    shop = PeerView("01", "shop", "", "", "up", in_sync=in_sync, records=27_000)
    lost = PeerView("02", "boat", "", "", "lost")
    contact = Contact(
        node_id=b"\x01",
        up_s=0,
        clock_ms=0,
        offset_ms=0,
        answered=True,
        in_sync=in_sync is None or not can_agree,
        compared_s=0,
        comparing=False,
        sync_age_s=age_s,
        can_agree=can_agree,
    )
    found = [warning.found for warning in backlog_warnings(16_789, [shop, lost], [contact])]
    assert found == (["this node is behind shop by about 10,000 records"] if warns else [])


def test_the_time_out_of_sync_adds_up_over_links_until_the_nodes_agree():
    mesh = Mesh(multicast=False)
    vps = mesh.add(1)
    shop = mesh.add(2, join=(vps.address,))

    def age_after(linked_s):
        mesh.run_until(lambda: bool(vps.links), 60)
        mesh.run(linked_s)
        (contact,) = vps.engine.contacts(vps.now()).peers
        mesh.cut = {frozenset((vps.node_id, shop.node_id))}
        mesh.disconnect(vps, shop.node_id, "reset")
        vps.feed(LinkDown(shop.node_id, "reset"))
        mesh.run(100)
        mesh.cut.clear()
        return contact.sync_age_s

    # A link of one second ends before the first comparison.
    assert [age_after(1) for _ in range(4)] == pytest.approx([1, 2, 3, 4], abs=0.1)
    assert age_after(10) < 3
    assert age_after(1) == pytest.approx(1, abs=0.1)


@pytest.mark.parametrize(
    ("lacks", "age_s", "can_agree", "found"),
    [
        (30_123, 60, True, ["pi is behind this node by about 30,000 records"]),
        (100, 60, True, ["pi is behind this node by about 100 records"]),
        (99, 600, True, []),
        (30_123, 59, True, []),
        (30_123, 600, False, []),
    ],
    ids=["far", "just enough", "a stale count", "catching up", "full"],
)
def test_a_peer_that_stays_behind_is_named(lacks, age_s, can_agree, found):
    pi = PeerView("01", "pi", "", "", "up", in_sync=False, records=50_000 - lacks)
    contact = Contact(b"\x01", 0, 0, 0, True, False, 0, False, sync_age_s=age_s, can_agree=can_agree)
    assert [warning.found for warning in trailing_warnings(50_000, [pi], [contact])] == found
