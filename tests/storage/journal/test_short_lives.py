"""Short lives and jumps of the clock, in virtual time."""

import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from storage import Inserted, StoreLimits
from storage.journal.file import row_key
from tests.storage.journals import T0, TTL_MS, add, held, make_record, open_journal, rows, wait_idle

pytestmark = pytest.mark.usefixtures("any_memory")

YEARS_MS = 3 * 365 * TTL_MS
SHORT = "ttl: 10\n"


class Clocks:
    """The monotonic clock of the store and its writer, and a wall clock that can be set."""

    def __init__(self):
        self.passed_s = self.error_ms = 0

    @property
    def wall_ms(self):
        return T0 + self.passed_s * 1000 + self.error_ms

    def run(self, store, seconds, step_s=10, is_disputed=False):
        """Let time pass, and sweep as a node does."""
        for _ in range(seconds // step_s):
            self.passed_s += step_s
            if is_disputed:
                store.doubt_clock()
            while len(store.expire(self.wall_ms, 250)) == 250:
                pass
            wait_idle(store)


@pytest.fixture
def clocks(monkeypatch):
    clocks = Clocks()
    monkeypatch.setattr("storage.journal.store.time", SimpleNamespace(monotonic=lambda: clocks.passed_s))
    virtual = SimpleNamespace(monotonic=lambda: time.monotonic() + clocks.passed_s)
    monkeypatch.setattr("storage.journal.writer.time", virtual)
    return clocks


def post(store, clocks, count):
    stamp = clocks.wall_ms
    records = [make_record(n, "x" * 100, f"{stamp}/{n}", stamp, SHORT) for n in range(count)]
    assert {type(answer) for answer in store.add_many(records, stamp)} == {Inserted}
    wait_idle(store)


@pytest.mark.heavy
@pytest.mark.parametrize("jump_ms", [0, YEARS_MS])
def test_short_lives_neither_grow_the_journal_nor_crowd_out_posts(tmp_path, clocks, monkeypatch, jump_ms):
    """For twelve minutes, so through the grace and the first cleaning. The queue is scaled with the load."""
    monkeypatch.setattr("storage.journal.writer.QUEUED_RECORDS_MAX", 300)
    with closing(open_journal(tmp_path, limits=StoreLimits(records_max=200))) as store:
        clocks.error_ms = jump_ms
        store.expire(clocks.wall_ms, 250)
        for _ in range(72):
            clocks.passed_s += 10
            store.expire(clocks.wall_ms, 250)
            post(store, clocks, 200)
    assert len(rows(tmp_path)) == 200
    assert (tmp_path / "journal.sqlite").stat().st_size < 300_000  # all records take 3 MB


@pytest.mark.heavy
def test_a_backlog_of_ended_rows_takes_no_place_from_posts(tmp_path, clocks, monkeypatch):
    """The rows from before a start all become due at once."""
    with closing(open_journal(tmp_path)) as store:
        post(store, clocks, 3_000)
    monkeypatch.setattr("storage.journal.writer.QUEUED_RECORDS_MAX", 10)
    clocks.passed_s += 60
    with closing(open_journal(tmp_path, clocks.wall_ms)) as store:
        clocks.passed_s += 600
        with store.writer._work:  # the writer gets no turn in between
            store.expire(clocks.wall_ms, 250)
            assert isinstance(store.add(make_record(0), clocks.wall_ms), Inserted)
        wait_idle(store)
    assert rows(tmp_path) == [make_record(0).key]


def test_a_record_that_ends_before_it_is_written_leaves_no_row(tmp_path, clocks):
    with closing(open_journal(tmp_path)) as store, store.writer._work:
        store.add(make_record(0, label=SHORT), T0)
        clocks.passed_s += 10
        assert store.expire(clocks.wall_ms, 250)
    assert rows(tmp_path) == []


def test_a_record_that_returns_keeps_its_row(tmp_path, clocks):
    """The clock is set back, and a peer sends the record again before its row is deleted."""
    record = make_record(0, label=SHORT)
    with closing(open_journal(tmp_path)) as store:
        add(store, record)
        wait_idle(store)
        with store.writer._work:
            clocks.passed_s += 10
            assert store.expire(clocks.wall_ms, 250) == [record]
            store.add(record, T0)
        wait_idle(store)
    assert len(rows(tmp_path)) == 1


def test_a_record_that_returns_between_two_deletions_keeps_its_row(tmp_path, clocks):
    """The record is saved again before the next deletion is due."""
    first, returning = (make_record(n, label=f"ttl: {ttl_s}\n") for n, ttl_s in enumerate((10, 11)))
    with closing(open_journal(tmp_path)) as store:
        add(store, first, returning)
        clocks.run(store, 10)
        clocks.passed_s += 2
        assert store.expire(clocks.wall_ms, 250) == [returning]
        add(store, returning)
        clocks.passed_s += 10
        add(store, make_record(2))
    assert row_key(returning) in rows(tmp_path)


def test_a_short_life_that_did_not_fit_ends_on_the_disk_too(tmp_path, clocks):
    with closing(open_journal(tmp_path)) as store:
        post(store, clocks, 3)
    with closing(open_journal(tmp_path, limits=StoreLimits(records_max=1))) as store:
        clocks.run(store, 600)
    assert rows(tmp_path) == []


@pytest.mark.parametrize(("wrong_s", "is_kept"), [(590, True), (680, False)])
def test_a_jump_of_the_clock_has_ten_minutes_of_grace(tmp_path, clocks, wrong_s, is_kept):
    records = [make_record(0, label="ttl: 7200\n"), make_record(1)]
    with closing(open_journal(tmp_path)) as store:
        add(store, *records)
        clocks.run(store, 700)
        clocks.error_ms = YEARS_MS
        clocks.run(store, wrong_s)
        clocks.error_ms = 0
        clocks.run(store, 700)
    with closing(open_journal(tmp_path, clocks.wall_ms)) as store:
        assert held(store, clocks.wall_ms) == (records if is_kept else [])


@pytest.mark.parametrize(("ttl_s", "jump_ms", "then_s"), [(800, 0, 0), (7200, YEARS_MS, 590)])
def test_no_row_is_deleted_while_a_member_disputes_the_clock(tmp_path, clocks, ttl_s, jump_ms, then_s):
    """The ten minutes of grace for a jump begin when the dispute ends."""
    records = [make_record(0, label=f"ttl: {ttl_s}\n"), make_record(1)]
    with closing(open_journal(tmp_path)) as store:
        add(store, *records)
        clocks.run(store, 700)
        clocks.error_ms = jump_ms
        clocks.run(store, 700, is_disputed=True)
        clocks.run(store, then_s)
    assert len(rows(tmp_path)) == 2


def test_a_start_with_a_wrong_clock_deletes_no_row_for_ten_minutes(tmp_path, clocks):
    with closing(open_journal(tmp_path)) as store:
        post(store, clocks, 1)
    clocks.error_ms = 3_600_000
    with closing(open_journal(tmp_path, clocks.wall_ms)) as store:
        clocks.run(store, 590)
    assert len(rows(tmp_path)) == 1


def test_a_clock_that_keeps_jumping_does_not_stop_the_cleaning(tmp_path, clocks):
    """As on a laptop that often sleeps."""
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(0))
        for _ in range(5):
            clocks.error_ms += TTL_MS
            clocks.run(store, 300)
    assert rows(tmp_path) == []
