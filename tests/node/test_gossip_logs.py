"""What a node logs about catch-ups and conflicts. `tests/docs/test_gossip.py` has both on real nodes."""

from types import SimpleNamespace

from structlog.testing import capture_logs

from cluster.links.catch_up_log import CatchUpLog, CaughtUp
from cluster.protocol.engine_io import RecordsReceived, Tick
from cluster.protocol.replica import Admitted
from eventbus import RecordSuperseded
from node.replication.conflict_log import ConflictLog
from validator import Record, sign

TWO = Admitted(stored=[b"1", b"2"])


def peer(name, in_sync):
    return SimpleNamespace(hello=SimpleNamespace(name=name), in_sync=in_sync, pinged_s=10.0)


def test_a_catch_up_counts_only_missed_records_and_ends_when_the_peer_agrees():
    peers = {b"a": peer("amber", None), b"b": peer("birch", True)}
    log = CatchUpLog(peers)
    log.note(RecordsReceived(b"a", TWO), 10.1)
    log.note(RecordsReceived(b"a", TWO), 10.5)
    log.note(RecordsReceived(b"a", TWO, origin=b"a"), 11)
    log.note(RecordsReceived(b"b", TWO), 11)
    log.note(Tick(0), 12)
    assert log.last is None
    peers[b"a"].in_sync = True
    for now_s in (13, 14):
        log.note(Tick(0), now_s)
        assert log.last == CaughtUp(number=1, records=4, took_ms=500, peers=["amber"])


def test_a_copy_whose_source_has_died_is_no_catch_up():
    peers = {b"a": peer("amber", None), b"b": peer("birch", True)}
    log = CatchUpLog(peers)
    log.note(RecordsReceived(b"a", TWO), 11)
    del peers[b"a"]
    log.note(Tick(0), 12)
    assert log.last is None


def test_only_lost_texts_are_logged_and_at_a_bounded_rate():
    def conflict(id, lost):
        return RecordSuperseded(Record.of(id, "open", sign("open"), 1), Record.of(id, lost, sign(lost), 2))

    now = SimpleNamespace(s=0)
    log = ConflictLog(lambda: now)
    with capture_logs() as lines:
        log.on_events([conflict("repeated", "open"), *(conflict(str(n), "closed") for n in range(100))])
        now.s = 60
        log.on_events([conflict("later", "closed")])
    assert [line["id"] for line in lines] == [*"0123456789", "later"]
    assert lines[-1]["unlogged"] == 90
