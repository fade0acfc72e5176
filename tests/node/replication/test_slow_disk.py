"""A node catches up at the pace of its disk."""

from types import SimpleNamespace

import pytest
import trio

from cluster.links.intake import DISK_WAIT_S_MAX, Intake
from cluster.protocol.messages import Page, Push


@pytest.mark.parametrize(
    ("origin", "waited_s"), [(b"", DISK_WAIT_S_MAX), (bytes(16), 0)], ids=["requested", "fresh"]
)
async def test_only_requested_records_wait_for_the_disk(autojump_clock, origin, waited_s):
    admitted_s = []
    replica = SimpleNamespace(admit=lambda records, peer: admitted_s.append(trio.current_time()))
    link = SimpleNamespace(peer=bytes(16), closing=False, count_admitted=lambda records: None)
    intake = Intake(replica, lambda event: None, lambda peer, message: None, is_disk_behind=lambda: True)
    await intake.handle(link, [Push([], origin)])
    assert admitted_s == [pytest.approx(waited_s)]


async def test_a_page_waits_for_the_disk(autojump_clock):
    admitted_s = []
    replica = SimpleNamespace(admit=lambda records, peer: admitted_s.append(trio.current_time()))
    intake = Intake(replica, lambda event: None, lambda peer, message: None, is_disk_behind=lambda: True)
    await intake.handle(SimpleNamespace(peer=bytes(16), closing=False), [Page([], b"", more=False)])
    assert admitted_s == [pytest.approx(DISK_WAIT_S_MAX)]
