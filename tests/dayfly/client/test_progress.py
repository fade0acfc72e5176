"""Where a watch continues, which records it skips, and what it may forget.

A watch is the Python client's loop over new records. These tests need no node.
"""

import json
from random import Random

import msgspec
import pytest

from dayfly.client.progress import (
    FORGET_AFTER_MS,
    PURGE_SHARE,
    SAVED_MAX,
    Delivery,
    Progress,
    Seen,
    StreamPosition,
    WatchState,
)
from dayfly.client.watching.state_file import STATE_BYTES_MAX
from node.schema.records import ReceivedRecord

A, B = "http://a", "http://b"


def record(
    id: str, raw: str = "raw", time_stamp: int = 1000, life_ms: int = 60_000, cursor: str = ""
) -> ReceivedRecord:
    """Return a record in the form in which the client receives it."""
    return ReceivedRecord(id, raw, "", time_stamp, time_stamp + life_ms, "", len(raw), cursor)


def line(event: str, cursor: str, of: ReceivedRecord | None = None) -> bytes:
    """Return one line of a stream as JSON."""
    fields = {} if of is None else {name: getattr(of, name) for name in of.__struct_fields__}
    return json.dumps(fields | {"event": event, "cursor": cursor}).encode()


def following(resume: WatchState | None = None) -> StreamPosition:
    """Return the position of a new watch that follows two nodes."""
    return StreamPosition([A, B], "now", resume, Random(7))


# --- records already seen -------------------------------------------------------------------------------


def test_the_same_id_and_raw_is_one_record_while_it_lives() -> None:
    """Two records with the same id and text are the same, even if their time stamps differ."""
    seen = Seen()
    assert seen.add(record("x", time_stamp=1000))
    assert not seen.add(record("x", time_stamp=1000))
    assert not seen.add(record("x", time_stamp=900))
    assert seen.add(record("x", "other"))
    assert seen.add(record("y"))


def test_what_is_posted_again_after_its_life_is_new() -> None:
    """A record that is posted again after it has expired counts as new."""
    seen = Seen()
    seen.add(record("x", time_stamp=1000))
    seen.add(record("x", time_stamp=900))
    assert not seen.add(record("x", time_stamp=60_899))
    assert seen.add(record("x", time_stamp=60_900))
    assert not seen.add(record("x", time_stamp=60_900))


def test_what_is_remembered_is_bounded_by_life_and_by_number() -> None:
    """The client forgets expired records, and the oldest ones if it remembers too many."""
    seen = Seen(count_max=3)
    for i in range(4):
        seen.add(record(f"{i}"))
    assert len(seen) == 3
    assert not seen.add(record("3"))
    assert seen.add(record("0"))
    old = Seen()
    old.add(record("x", time_stamp=0, life_ms=10))
    old.add(record("y", time_stamp=10 + FORGET_AFTER_MS))
    assert len(old) == 2
    old.add(record("z", time_stamp=11 + FORGET_AFTER_MS))
    assert len(old) == 2


@pytest.mark.heavy
def test_old_records_are_forgotten_many_at_a_time() -> None:
    """Old records are forgotten many at a time, so a few more than the limit may be kept."""
    count = 30_000
    seen = Seen(count_max=count)
    some = [record(f"{i}") for i in range(4 * count)]
    for start in range(0, len(some), count):
        for each in some[start : start + count]:
            seen.add(each)
        assert count <= len(seen) <= count + count // PURGE_SHARE


def test_expired_records_are_forgotten_soon() -> None:
    """Expired records are forgotten soon, even if only a few new ones arrive."""
    seen = Seen()
    for i in range(6_400):
        seen.add(record(f"{i}", life_ms=10))
    for i in range(101):
        seen.add(record(f"new {i}", time_stamp=1011 + FORGET_AFTER_MS))
    assert len(seen) <= 101


# --- where to continue ----------------------------------------------------------------------------------


def test_a_saved_state_has_a_size_limit_and_can_be_read_again() -> None:
    """The saved state of a watch stays below its size limit, even with cursors for a hundred nodes."""
    seen = Seen()
    for i in range(SAVED_MAX + 1):
        seen.add(record(f"{i}"))
    again = Seen()
    again.restore(seen.save())
    assert len(again) == SAVED_MAX
    assert not again.add(record("1"))
    assert again.add(record("0"))
    cursors = {f"https://{n:0>253}:65535": f"{n:0>12x}.{2**63}.{2**63}" for n in range(100)}
    assert len(msgspec.json.encode(WatchState(cursors, seen.save()))) < STATE_BYTES_MAX


def test_each_node_is_asked_with_its_own_cursor() -> None:
    """A watch asks a node with that node's own cursor, or with the latest one if it has none.

    A node that does not know the cursor sends all its records, and the client skips those it has seen.
    """
    one = following()
    assert one.since == "now"
    one.begin("a.1", [record("held")])
    one.connected()
    assert one.receive(line("record", "a.2", record("x"))).record == record("x", cursor="a.2")
    one.failed()
    assert (one.node, one.since) == (1, "a.2")
    one.connected()
    assert one.receive(line("reset", "b.0")).record is None
    for again in ("held", "x"):
        assert one.receive(line("record", "b.1", record(again))).record is None
    assert one.receive(line("record", "b.2", record("y"))).record is not None
    one.failed()
    assert (one.node, one.since) == (0, "a.2")


def test_pauses_grow_once_all_nodes_have_failed() -> None:
    """The client tries the next node at once. If all nodes have failed, the pauses grow.

    A single line from a node does not end the pauses, because a stopping node sends one too.
    """
    one = following()
    pauses = [one.failed() for _ in range(20)]
    assert pauses[0] == 0
    assert 0.05 <= pauses[1] <= 0.1
    assert 2.5 <= pauses[-1] <= 5
    before = one.given_up
    one.connected()
    assert (before, one.given_up) == (True, False)
    one.receive(line("keepalive", "a.0"))
    assert one.failed() >= 2.5
    one.connected()
    one.receive(line("keepalive", "a.0"))
    one.receive(line("keepalive", "a.0"))
    assert one.failed() == 0


@pytest.mark.parametrize("bad", [b"", b"{", b"[]", b'{"event":"record","cursor":"c"}', b'{"cursor":"c"}'])
def test_an_invalid_line_is_an_error_and_keeps_the_cursor(bad: bytes) -> None:
    """An incomplete line from a broken connection is an error and does not change the cursor."""
    one = following()
    one.begin("a.1", [])
    with pytest.raises(ValueError):
        one.receive(bad)
    assert one.since == "a.1"


# --- finished records -----------------------------------------------------------------------------------


def test_unfinished_records_come_again_after_a_restart() -> None:
    """After a restart, unfinished records come again. Finished ones do not, even if they are newer."""
    progress = Progress(None)
    deliveries = [Delivery(record(f"{i}"), A, f"a.{i}") for i in range(3)]
    for delivery in [Delivery(None, A, "a.start"), *deliveries]:
        progress.begin(delivery)
    assert progress.state().cursors == {A: "a.start"}
    progress.done(deliveries[1])
    assert progress.state().cursors == {A: "a.start"}
    resumed = following(progress.state())
    assert resumed.since == "a.start"
    resumed.connected()
    taken = [resumed.receive(line("record", d.cursor, d.record)).record for d in deliveries]
    assert [r and r.id for r in taken] == ["0", None, "2"]
    progress.done(deliveries[0])
    assert progress.state().cursors == {A: "a.1"}


def test_a_state_of_other_nodes_still_says_where_the_watch_began() -> None:
    """A saved state can be used even if the addresses of the nodes have changed."""
    assert following(WatchState({"http://gone": "g.7"})).since == "g.7"
    for damaged in ("?", "AAAA"):
        with pytest.raises(ValueError):
            following(WatchState({}, damaged))


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("count", [1, SAVED_MAX + 1000])
def test_records_from_before_the_start_stay_skipped_after_a_resume(count: int) -> None:
    held, progress = [record(f"old{i}") for i in range(count)], Progress(None)
    progress.begin(following().begin("c0", held))
    for _ in range(2):
        state = msgspec.json.decode(msgspec.json.encode(progress.state()), type=WatchState)
        progress = Progress(state)
    resumed = following(state)
    assert not any(resumed.receive(line("record", "c1", old)).record for old in held)
    # While the hashes suffice, a record from a slow clock is not taken for an old one.
    new = record("new", time_stamp=900 if count == 1 else 1001)
    assert resumed.receive(line("record", "c2", new)).record is not None


def test_a_state_of_an_earlier_release_is_resumed() -> None:
    resumed = following(msgspec.json.decode(b'{"cursors":{"http://a":"c7"},"seen":""}', type=WatchState))
    assert resumed.since == "c7"
    assert resumed.receive(line("record", "c8", record("x"))).record is not None


def finish(progress: Progress, records: list[ReceivedRecord]) -> WatchState:
    for each in records:
        progress.begin(delivery := Delivery(each, A, "a.1"))
        progress.done(delivery)
    return msgspec.json.decode(msgspec.json.encode(progress.state()), type=WatchState)


def test_a_replay_after_resumes_gives_only_what_was_never_delivered(monkeypatch) -> None:
    monkeypatch.setattr("dayfly.client.progress.SAVED_MAX", 8)
    first = Progress(None)
    first.begin(following().begin("a.0", [record("held")]))
    state, done = first.state(), [record(f"{i}", time_stamp=2000 + i) for i in range(60)]
    for start in range(0, 60, 5):
        state = finish(Progress(state), done[start : start + 5])
    late, resumed = record("late", time_stamp=900), following(state)
    taken = [resumed.receive(line("record", "b.1", each)).record for each in (record("held"), late, *done)]
    assert [each.id for each in taken if each] == ["late"]


def test_a_state_forgets_expired_records(monkeypatch) -> None:
    monkeypatch.setattr("dayfly.client.progress.SAVED_MAX", 8)
    state = finish(Progress(None), [record(f"{i}", time_stamp=i * FORGET_AFTER_MS) for i in range(800)])
    assert len(msgspec.json.encode(state)) < 500


# --- replays and checkpoints ----------------------------------------------------------------------------


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("count", [1100, 3000])
def test_a_replay_beyond_the_memory_repeats_only_the_oldest_records(count, monkeypatch) -> None:
    monkeypatch.setattr("dayfly.client.progress.Seen", lambda: Seen(1000))
    position = following()
    rng = Random(count)

    def replay(length):
        position.receive(line("reset", "b.0"))
        # Each node has a slightly different order.
        order = sorted(range(length), key=lambda number: number + rng.uniform(0, 10))
        return [n for n in order if position.receive(line("record", "b.1", record(f"{n}"))).record]

    assert len(replay(count)) == count
    for length in (count, count // 2, count, count):
        assert max(replay(length)) < count - 1000 + 10


def test_a_checkpoint_is_saved_behind_finished_records_and_with_the_latest_cursor() -> None:
    position, progress = following(), Progress(None)
    progress.begin(position.begin("a.1", []))
    position.failed()
    unfinished = position.receive(line("record", "b.5", record("x")))
    progress.begin(unfinished)
    progress.begin(position.receive(b'{"event":"checkpoint","checkpoint":"C","cursor":"b.5"}'))
    assert progress.state().checkpoint == ""
    progress.done(unfinished)
    progress.begin(position.receive(line("keepalive", "b.6")))
    position.failed()
    for each in (position, following(progress.state())):
        assert (each.node, each.since, each.checkpoint) == (0, "b.6", "C")
