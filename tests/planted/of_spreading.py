"""Planted bugs in the spreading of new records: pushes, announcements, requests and queues."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from cluster.broadcast import mesh_tier
from cluster.broadcast.dissemination import Dissemination
from cluster.broadcast.pull import Pull
from cluster.engine.engine import Engine
from cluster.links import outbox
from cluster.protocol import codec
from cluster.protocol import engine_io as io
from cluster.protocol.codec import encode_push
from cluster.protocol.engine_io import Effect, Input, Now
from tests.cluster.broadcast import test_mesh_repair as repair
from tests.cluster.broadcast import test_pull as pull_tests
from tests.cluster.engine import test_mesh as mesh
from tests.cluster.links import test_outbox as outbox_tests
from tests.planted.bug import Bug, case
from tests.sim import test_repair as sim_repair
from validator import Record


def no_relay_after_a_duplicate(patch: pytest.MonkeyPatch) -> None:
    """If a message contains a known record, do not announce its other records."""
    received = Dissemination.received

    def tell_nobody(self: Dissemination, event: io.RecordsReceived, *rest: object) -> list[Effect]:
        return received(self, replace(event, of_page=event.of_page or bool(event.admitted.known)), *rest)

    patch.setattr(Dissemination, "received", tell_nobody)


def loop_variable_batch(patch: pytest.MonkeyPatch) -> None:
    """Replace every record of a batch by the last one. This happens if code stores a reference to a loop
    variable."""

    def last_of_all(records: Sequence[Record], origin: bytes = b"") -> bytes:
        return encode_push([records[-1]] * len(records), origin)

    patch.setattr(codec, "encode_push", last_of_all)
    patch.setattr(outbox, "encode_push", last_of_all)


def outbox_beyond_its_bound(patch: pytest.MonkeyPatch) -> None:
    """Let a queue grow to more than twice its limit."""
    patch.setattr(outbox, "PUSH_BYTES_MAX", 2 * outbox.PUSH_BYTES_MAX)


def graft_timer_never_rings(patch: pytest.MonkeyPatch) -> None:
    """Never request an announced record."""
    patch.setattr(Pull, "graft_s", property(lambda self: 1e9))


def a_dead_origin_is_waited_for(patch: pytest.MonkeyPatch) -> None:
    """After a link is closed, do not request its missing records from other peers."""

    def link_down(self: Pull, peer: bytes, now_s: float) -> None:
        pass

    patch.setattr(Pull, "link_down", link_down)


def full_outbox_loses(patch: pytest.MonkeyPatch) -> None:
    """Do not announce records that did not fit into an outbox."""
    handle = Engine.handle

    def shrug(self: Engine, event: Input, now: Now) -> list[Effect]:
        return [] if isinstance(event, io.OutboxFull) else handle(self, event, now)

    patch.setattr(Engine, "handle", shrug)


def silence_is_trusted(patch: pytest.MonkeyPatch) -> None:
    """Announce the last records of a peer only when its link ends."""
    patch.setattr("cluster.engine.engine.ORIGIN_SILENCE_S", 1e9)


def every_mesh_is_full(patch: pytest.MonkeyPatch) -> None:
    """Give every set of peers the same checksum, so that an origin seems to have links to all our peers."""
    patch.setattr(mesh_tier, "crc32", lambda peers: 1)


BUGS = (
    Bug(
        "new records beside a known one are not passed on",
        "if a message contains a known record, its new records are not announced",
        no_relay_after_a_duplicate,
        case(repair.test_new_records_in_a_frame_with_a_duplicate_are_announced),
    ),
    Bug(
        "a batch of equal records",
        "every record of a batch is replaced by the last one",
        loop_variable_batch,
        case(outbox_tests.test_requested_records_are_sent_completely_and_in_order),
    ),
    Bug(
        "an outbox over its limit",
        "a peer that does not read costs more memory than promised",
        outbox_beyond_its_bound,
        case(outbox_tests.test_a_full_push_queue_refuses_records_until_it_is_written),
    ),
    Bug(
        "no request for an announced record",
        "a node waits forever for an announced record instead of requesting it",
        graft_timer_never_rings,
        case(repair.test_an_announced_record_is_requested_if_its_push_does_not_come),
    ),
    Bug(
        "no second request after a lost link",
        "records that were requested over a closed link are not requested from other peers",
        a_dead_origin_is_waited_for,
        case(pull_tests.test_when_the_asked_peer_dies_another_is_asked_at_once),
    ),
    Bug(
        "a full outbox loses records",
        "records that do not fit into an outbox are not announced either",
        full_outbox_loses,
        case(mesh.test_a_peer_whose_outbox_was_full_gets_the_records_by_announcement),
    ),
    Bug(
        "a silent origin is trusted",
        "the last records of a node that has lost power are not announced",
        silence_is_trusted,
        case(sim_repair.test_the_last_records_of_a_dead_origin_reach_all, False, 1.0),
    ),
    Bug(
        "a missing link is overlooked",
        "records are not announced although their origin lacks a link",
        every_mesh_is_full,
        case(sim_repair.test_records_go_around_a_one_way_cut),
    ),
)
