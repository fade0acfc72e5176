"""What `Admission.admit` reports of a peer's records. Gossip forwards, pulls and bans by that report."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from cluster.broadcast.dissemination import PUSHED_RECORD_BYTES_MAX
from cluster.protocol.messages import WireRecord
from cluster.protocol.replica import Admitted
from eventbus import RecordRetracted, RecordStored, RecordSuperseded
from node.admission import Admission, PostedRecord
from node.admission.custom_validators import CustomValidators
from node.admission.hooks import AdmissionHooks
from storage import StoreLimits
from tests.node.admissions import PEER, T0, TTL_MS, Published, Replica, make, wire
from tests.storage.journals import open_journal
from validator import FUTURE_MS_MAX, Outcome, Record, Verdict, default_chain

TEXT, OTHER, EARLIER = make("a"), make("b"), make("a", "earlier", T0 - 1)
TOMBSTONE, LATER_TOMBSTONE = make("a", ""), make("a", "", T0 + 1)
HIDDEN, HIDDEN_EARLIER = make(".media/a"), make(".media/a", "earlier", T0 - 1)
EXPIRED, FUTURE = make("c", time_stamp=T0 - TTL_MS), make("d", time_stamp=T0 + FUTURE_MS_MAX + 1)
FORGED = Record.of("e", "hello", "0" * 32, T0)
PUSHED, LARGE = (make("a", "x" * (PUSHED_RECORD_BYTES_MAX - 33 + more)) for more in (0, 1))


def admitted(rejected=0, full=False, **records):
    digests = {name: [record.digest for record in listed] for name, listed in records.items()}
    return Admitted(rejected=rejected, full=full, **digests)


def totals(admission):
    return {name: count for name, count in admission.totals.items() if count}


CASES = {
    "new": ([], [TEXT], admitted(stored=[TEXT]), {"relayed": 1}),
    "held": ([TEXT], [TEXT], admitted(known=[TEXT]), {"duplicate": 1}),
    "twice": ([], [TEXT, TEXT], admitted(stored=[TEXT], known=[TEXT]), {"relayed": 1, "duplicate": 1}),
    "out of time": ([], [EXPIRED, FUTURE], admitted(ignored=[EXPIRED, FUTURE]), {"ignored": 2}),
    "forged": ([], [FORGED, TEXT], admitted(stored=[TEXT], rejected=1), {"relayed": 1, "rejected": 1}),
    "a loser": ([EARLIER], [TEXT], admitted(ignored=[TEXT]), {"ignored": 1}),
    "a winner": ([TEXT], [EARLIER], admitted(stored=[EARLIER], lost=[TEXT]), {"relayed": 1, "superseded": 1}),
    "a lone tombstone": ([], [TOMBSTONE], admitted(stored=[TOMBSTONE]), {"relayed": 1, "retracted": 1}),
    "a retraction": (
        [TEXT],
        [TOMBSTONE],
        admitted(stored=[TOMBSTONE], lost=[TEXT]),
        {"relayed": 1, "retracted": 1},
    ),
    "retracted": ([TOMBSTONE], [EARLIER], admitted(ignored=[EARLIER]), {"ignored": 1}),
    "no room": ([TEXT, OTHER], [HIDDEN], admitted(ignored=[HIDDEN], full=True), {"full": 1}),
    "no room for a loser": ([EARLIER, OTHER], [TEXT], admitted(ignored=[TEXT]), {"ignored": 1}),
    "just small": ([], [PUSHED], admitted(stored=[PUSHED]), {"relayed": 1}),
    "large": ([], [LARGE, OTHER], admitted(stored=[LARGE, OTHER], large=[LARGE]), {"relayed": 2}),
    "a large loser": ([EARLIER], [LARGE], admitted(ignored=[LARGE]), {"ignored": 1}),
}


@pytest.mark.parametrize(("held", "sent", "expected", "counted"), CASES.values(), ids=CASES)
def test_each_record_is_reported_and_counted_by_its_outcome(held, sent, expected, counted):
    replica = Replica(limits=StoreLimits(records_max=2))
    replica.store.add_many(held, T0)
    assert replica.admission.admit([wire(record) for record in sent], PEER, T0) == expected
    assert totals(replica.admission) == counted
    assert [event.record.digest for event in replica.heard(RecordStored)] == expected.stored


@pytest.mark.parametrize(
    ("held", "sent", "events", "winner_seq"),
    [
        (TEXT, EARLIER, [RecordSuperseded(EARLIER, TEXT)], 2),
        (HIDDEN, HIDDEN_EARLIER, [], 0),
        (TEXT, TOMBSTONE, [RecordRetracted(TOMBSTONE, TEXT.digest, PEER)], 0),
        (TOMBSTONE, LATER_TOMBSTONE, [RecordRetracted(LATER_TOMBSTONE, b"", PEER)], 0),
    ],
    ids=["a text", "a hidden record", "a retraction", "a second retraction"],
)
def test_readers_hear_of_a_replacement_only_if_they_could_see_the_loser(held, sent, events, winner_seq):
    replica = Replica()
    replica.store.add_many([held], T0)
    assert replica.admission.admit([wire(sent)], PEER, T0) == admitted(stored=[sent], lost=[held])
    assert replica.heard() == [*events, RecordStored(2, sent, PEER)]
    assert replica.admission.winner_seq == winner_seq


def test_a_text_that_is_not_unicode_is_rejected():
    assert Replica().admission.admit([WireRecord("a", "\ud800", "s", T0)], PEER, T0) == admitted(rejected=1)


def test_a_record_that_a_hook_filters_out_is_ignored():
    class OnlyA(AdmissionHooks):
        def filter_incoming(self, records, wall_ms):
            return [record for record in records if record.id == "a"]

    replica = Replica()
    replica.admission.add_hooks(OnlyA(), "filter")
    result = replica.admission.admit([wire(TEXT), wire(OTHER)], PEER, T0)
    assert result == admitted(stored=[TEXT], ignored=[OTHER])


def test_the_hooks_see_a_record_with_attributes_for_which_there_is_no_room():
    replica, hooks, seen = Replica(limits=StoreLimits(records_max=1)), AdmissionHooks(), []
    hooks.on_no_room = lambda record, wall_ms: seen.append(record)
    replica.admission.add_hooks(hooks, "watcher")
    (titled,) = Replica().admission.submit_many([PostedRecord("hello", "t", attributes={"title": "a"})], T0)
    replica.take(TEXT, OTHER, titled.record)
    assert seen == [titled.record]
    replica.admission.submit_many([PostedRecord("hello", "posted", attributes={"title": "a"})], T0)
    assert [record.id for record in seen] == ["t", "posted"]


def test_a_custom_validator_never_counts_against_the_peer():
    replica, verdict = Replica(), Verdict(Outcome.REJECT, "no", "never")
    custom = CustomValidators([SimpleNamespace(name="nothing", check=lambda record, wall_ms: verdict)])
    admission = Admission(replica.store, replica.chain, replica.bus, TTL_MS, custom=custom)
    assert admission.admit([wire(TEXT)], PEER, T0) == admitted(ignored=[TEXT])


def test_a_journal_that_is_behind_counts_as_full(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.writer.QUEUED_RECORDS_MAX", 0)
    with closing(open_journal(tmp_path)) as store:
        admission = Admission(store, default_chain(TTL_MS), Published(), TTL_MS)
        assert admission.admit([wire(TEXT)], PEER, T0) == admitted(ignored=[TEXT], full=True)
