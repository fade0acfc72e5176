"""When the status says that a node is behind a peer."""

import pytest

from cluster.engine.contacts import Contact
from cluster.status import PeerView
from node.apps.alerts.status.links import backlog_warnings

NOW_S = 5000.0


@pytest.mark.parametrize(
    ("synced_s", "linked_s", "can_agree", "warns"),
    [
        (59, 1000, True, False),
        (60, 1000, True, True),
        (None, 59, True, False),
        (None, 60, True, True),
        (600, 1000, False, False),
    ],
)
def test_the_warning_comes_after_a_minute_if_the_nodes_can_agree(synced_s, linked_s, can_agree, warns):
    shop = PeerView("01", "shop", "", "", "up", in_sync=False, synced_s=synced_s, records=27_000)
    lost = PeerView("02", "boat", "", "", "lost")
    contact = Contact(
        node_id=b"\x01",
        up_s=NOW_S - linked_s,
        clock_ms=0,
        offset_ms=0,
        answered=True,
        in_sync=not can_agree,
        compared_s=0,
        comparing=False,
    )
    found = [warning.found for warning in backlog_warnings(16_789, [shop, lost], [contact], NOW_S)]
    assert found == (["this node is behind shop by about 10,000 records"] if warns else [])
