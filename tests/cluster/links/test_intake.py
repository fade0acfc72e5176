"""What the engine learns of a peer's messages."""

from types import SimpleNamespace

import pytest

from cluster.links.intake import ADMIT_RECORDS, Intake
from cluster.protocol.engine_io import MessageReceived
from cluster.protocol.messages import Page, Push, WireRecord
from cluster.protocol.replica import Admitted
from tests.node.admissions import T0, make, wire
from validator.series import PLAN_PREFIX

PEER = bytes(16)


async def events_of(*messages, admit=lambda records, peer: Admitted()):
    events = []
    replica = SimpleNamespace(admit=admit)
    link = SimpleNamespace(peer=PEER, closing=False, count_admitted=lambda records: None)
    intake = Intake(replica, events.append, lambda peer, message: None, is_disk_behind=lambda: False)
    await intake.handle(link, list(messages))
    return events


async def test_a_part_of_a_message_shows_that_the_peer_is_alive():
    assert await events_of() == [MessageReceived(PEER, None)]


async def test_a_push_keeps_its_checksum_and_its_last_time_stamp():
    """Without the checksum, nobody would announce the records of an origin that dies while it pushes."""
    records = [wire(make(str(n), time_stamp=T0 + n)) for n in range(3)]
    (event,) = await events_of(Push(records, PEER, mesh=7))
    assert (event.origin, event.mesh, event.stamp_ms) == (PEER, 7, T0 + 2)


@pytest.mark.parametrize(
    ("id", "label", "is_urgent"),
    [("a", "", False), ("a", "ttl: 60", False), ("a", "priority: 5", True), (f"{PLAN_PREFIX}a", "", True)],
)
async def test_a_push_tells_whether_it_has_overtaken_ordinary_records(id, label, is_urgent):
    (event,) = await events_of(Push([WireRecord(id, "text", "", T0, label)], PEER))
    assert event.is_urgent == is_urgent


async def test_a_copy_ends_with_the_last_slice_of_its_last_page():
    records = [make(str(n)) for n in range(2 * ADMIT_RECORDS)]
    last = records[-1].key
    events = await events_of(Page([wire(record) for record in records], last, more=False))
    assert [(event.of_page, event.last) for event in events] == [(True, None), (True, last)]


@pytest.mark.parametrize("count", [ADMIT_RECORDS - 1, ADMIT_RECORDS, ADMIT_RECORDS + 1])
async def test_each_record_of_a_push_is_admitted_once(count):
    records, admitted = [wire(make(str(n))) for n in range(count)], []
    await events_of(Push(records, PEER), admit=lambda part, peer: admitted.extend(part))
    assert admitted == records


async def test_nothing_is_handled_once_the_link_is_closing():
    """The engine has forgotten a peer that it has dropped, and a new link may have taken its place."""
    link = SimpleNamespace(peer=PEER, closing=False, count_admitted=lambda records: None)
    events = []

    def drop(event):
        events.append(event)
        link.closing = True

    replica = SimpleNamespace(admit=lambda records, peer: Admitted())
    intake = Intake(replica, drop, lambda peer, message: None, is_disk_behind=lambda: False)
    await intake.handle(link, [Push([wire(make(id))], PEER) for id in "ab"])
    assert len(events) == 1
