"""Planted bugs in reconciliation, with which nodes find out which records they lack."""

import hashlib
from collections.abc import Sequence
from functools import reduce

import pytest
from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.membership.agreement import Agreement
from cluster.protocol.engine_io import LinkUp, MessageReceived, RecordsPosted
from cluster.protocol.items import Items
from cluster.protocol.messages import Pong
from cluster.sync import negentropy, reconciliation
from cluster.sync.catch_up import CatchUp
from cluster.sync.reconciliation import Reconciliation
from node.replication.replica import StoreReplica
from storage import MemoryStore
from storage.index import Index, IndexWindow
from storage.sums import sum_digests
from tests.cluster.sync import test_fingerprint as fingerprint_tests
from tests.contracts import test_store_contract as contract
from tests.planted.bug import SEEDS, Bug, case, seeds
from tests.sim import test_quiet as quiet
from tests.sim.plan import Options
from tests.sim.thin import test_agreement as agreement
from tests.sim.thin import test_stops as stops
from validator import key_bound


def xor_fingerprint(patch: pytest.MonkeyPatch) -> None:
    """Combine digests with XOR instead of adding them."""

    def xor(items: Items, begin: int, end: int) -> bytes:
        ids = (int.from_bytes(key[8:], "little") for key in items.keys(begin, end))
        total = reduce(int.__xor__, ids, 0).to_bytes(32, "little")
        return hashlib.sha256(total + (end - begin).to_bytes(8, "big")).digest()[:16]

    patch.setattr(negentropy, "fingerprint", xor)


def fingerprint_of_arrival(patch: pytest.MonkeyPatch) -> None:
    """Compute fingerprints from digests in the order in which the records arrived."""
    extend = Index.extend
    came: dict[bytes, int] = {}

    def note_and_extend(self: Index, keys: Sequence[bytes]) -> None:
        for key in keys:
            came.setdefault(key, len(came))
        extend(self, keys)

    def sum_ids(self: IndexWindow, begin: int, end: int) -> int:
        keys = sorted(self.keys(begin, end), key=lambda key: came[key])
        return int.from_bytes(hashlib.sha256(b"".join(keys)).digest(), "little")

    patch.setattr(Index, "extend", note_and_extend)
    patch.setattr(IndexWindow, "sum_ids", sum_ids)


def window_to_the_last_instant(patch: pytest.MonkeyPatch) -> None:
    """Compare also the newest records."""
    patch.setattr(reconciliation, "STABLE_AGE_MS", 0)


def window_without_margin(patch: pytest.MonkeyPatch) -> None:
    """Compare also records that are about to expire."""
    ages_ms = Reconciliation.window_ages_ms
    patch.setattr(Reconciliation, "window_ages_ms", lambda self, peer: (2**40, ages_ms(self, peer)[1]))


def own_ttls_in_flight(patch):
    patch.setattr(StoreReplica, "sum_young", lambda self, lower_ms, upper_ms: (0, 0))


def own_ttls_never_compared(patch):
    """Leave out each record with its own TTL, whatever its age."""

    def sum_young(self, lower_ms, upper_ms):
        records = self.page(key_bound(lower_ms))
        keys = [record.key for record in records if record.cut_ms and record.key < key_bound(upper_ms)]
        return len(keys), sum_digests(keys)

    patch.setattr(StoreReplica, "sum_young", sum_young)


def wide_margin_on_every_link(patch):
    patch.setattr(reconciliation, "MARGIN_S", reconciliation.WIDE_MARGIN_MS / 1000)


def retraction_excuses_any_difference(patch):
    """Take a pong for an agreement whenever this node has retracted a record since its ping."""
    handle = Engine.handle
    retracted_s = {}

    def excuse(self, event, now):
        if isinstance(event, RecordsPosted) and event.lost:
            retracted_s[self] = now.s
        if isinstance(event, MessageReceived) and isinstance(event.message, Pong):
            sent = self.membership.peers[event.peer].open_pings[0]
            if retracted_s.get(self, 0) > sent.sent_s:
                event = replace(event, message=replace(event.message, fingerprint=sent.fingerprint))
        return handle(self, event, now)

    patch.setattr(Engine, "handle", excuse)


def agreement_dates_from_the_pong(patch):
    handle = Engine.handle

    def date_now(self, event, now):
        effects = handle(self, event, now)
        if isinstance(event, MessageReceived) and isinstance(event.message, Pong):
            peer = self.membership.peers[event.peer]
            if peer.in_sync:
                peer.synced_s = now.s
        return effects

    patch.setattr(Engine, "handle", date_now)


def agreement_covers_all_that_had_arrived(patch):
    patch.setattr(Agreement, "covers", lambda self, seq, record: seq <= self.seq)


def agreement_covers_its_whole_window(patch):
    patch.setattr(Agreement, "covers", lambda self, seq, record: record.time_stamp < self.upper_ms)


def no_repair(patch: pytest.MonkeyPatch) -> None:
    """Start no reconciliation when pings show a difference."""
    patch.setattr(Reconciliation, "differs", lambda self, peer, now, *, ours: [])


def only_the_smaller_side_catches_up(patch):
    """Let a starting node wait only for peers that hold more records than it does."""
    handle, link_up, join = Engine.handle, CatchUp.link_up, Reconciliation.join
    has_enough = False

    def compare_counts(self, event, now):
        nonlocal has_enough
        has_enough = isinstance(event, LinkUp) and event.ours.records >= event.hello.records
        return handle(self, event, now)

    patch.setattr(Engine, "handle", compare_counts)
    patch.setattr(CatchUp, "link_up", lambda *arguments: None if has_enough else link_up(*arguments))
    patch.setattr(Reconciliation, "join", lambda *arguments: [] if has_enough else join(*arguments))


def gone_is_ignored(patch):
    patch.setattr(Reconciliation, "gone", lambda self, peer, digests, now: [])


BUGS = (
    Bug(
        "readiness by counts",
        "a node with more records than its peer is ready without the peer's",
        only_the_smaller_side_catches_up,
        SEEDS,
        "is ready without",
    ),
    Bug(
        "waiting for a replaced record",
        "a starting node requests a record that lost its id until all tries are used",
        gone_is_ignored,
        seeds(60, Options(nodes=5, records=10, seconds=8, loss=0)),
        "is ready after",
    ),
    Bug(
        "fingerprints that use XOR",
        "two pairs of records with the same difference cancel each other, so nodes do not notice "
        "that records are missing",
        xor_fingerprint,
        case(fingerprint_tests.test_differences_that_cancel_by_xor_are_found),
    ),
    Bug(
        "fingerprints that depend on the order of arrival",
        "stores with the same records always look different",
        fingerprint_of_arrival,
        case(contract.test_a_window_shows_the_keys_between_two_bounds, MemoryStore),
    ),
    Bug(
        "reconciliation of the newest records",
        "records that are still on their way seem to be lost and are sent twice",
        window_to_the_last_instant,
        case(quiet.test_the_edges_of_the_window_are_not_taken_for_differences, (0, 0, 0), (0.05, 0.4), 120),
    ),
    Bug(
        "reconciliation of records that are about to expire",
        "a record that has expired on only one node is exchanged again and again",
        window_without_margin,
        case(
            quiet.test_the_edges_of_the_window_are_not_taken_for_differences,
            (4_000, 0, -4_000),
            (0.001, 0.001),
            180,
        ),
    ),
    Bug(
        "own TTLs that are compared in flight",
        "far nodes that both post a stream with its own TTL never agree",
        own_ttls_in_flight,
        case(agreement.test_nodes_that_differ_only_by_records_in_flight_agree, (2000, 150, 1), 20, 2),
    ),
    Bug(
        "own TTLs that are never compared",
        "nodes agree although one lacks a settled record",
        own_ttls_never_compared,
        case(agreement.test_the_next_ping_finds_a_settled_record_missing, 60),
        "false agreement",
    ),
    Bug(
        "a retraction that excuses a lost record",
        "a node that keeps retracting agrees with a peer that lacks a record",
        retraction_excuses_any_difference,
        case(agreement.test_a_ping_finds_one_loss_beside_steady_retractions, "record"),
        "false agreement",
    ),
    Bug(
        "a retraction that excuses a lost tombstone",
        "a node that keeps retracting agrees with a peer that still lists a retracted record",
        retraction_excuses_any_difference,
        case(agreement.test_a_ping_finds_one_loss_beside_steady_retractions, "tombstone"),
        "false agreement",
    ),
    Bug(
        "an agreement that dates from the pong",
        "a peer seems to have had the same records later than it had",
        agreement_dates_from_the_pong,
        case(agreement.test_an_agreement_on_what_a_node_no_longer_holds_dates_from_the_ping),
        "wrong date",
    ),
    Bug(
        "an agreement that covers all that had arrived",
        "a stop succeeds, and loses the values that are stamped ahead",
        agreement_covers_all_that_had_arrived,
        case(stops.test_a_stop_delivers_a_record_that_the_last_agreement_has_left_out, 30),
        "a false success",
    ),
    Bug(
        "an agreement that covers its whole window",
        "a stop succeeds, and loses an old record that has just arrived",
        agreement_covers_its_whole_window,
        case(stops.test_a_stop_delivers_a_record_that_the_last_agreement_has_left_out, -600),
        "a false success",
    ),
    Bug(
        "the wide margin on every link",
        "a text with a reused id never reaches a node whose clock is slower",
        wide_margin_on_every_link,
        case(agreement.test_each_text_of_a_reused_id_reaches_a_node_with_a_slower_clock),
    ),
    Bug(
        "no reconciliation",
        "records that were lost on their way stay lost",
        no_repair,
        SEEDS,
        "stores differ",
    ),
)
