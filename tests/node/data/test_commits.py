"""How a task waits until its record is on disk, and what it learns when the disk fails."""

import threading
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest
import structlog
import trio
import trio.testing

from node.data.commits import Commits
from storage import DataDir, Inserted, JournalStore, JournalWriter
from storage.journal.file import JournalFile, create_journal
from storage.journal.writer import DISK_ANSWER_S_MAX
from tests.storage.journals import T0, TTL_MS, make_record, wait_durable
from validator import Record


def add(store: JournalStore, n: int) -> int:
    """Add a record and return its number."""
    stored = store.add(make_record(n), T0)
    assert isinstance(stored, Inserted)
    return stored.seq


async def test_every_waiter_is_woken_by_the_commit_of_its_record(tmp_path: Path) -> None:
    """Start 1,000 tasks that each save a record.

    Each continues only after its record is on disk, and few commits are enough.
    """
    with closing(JournalStore(TTL_MS, None, DataDir(tmp_path), T0)) as store:
        commits = Commits(store.writer)
        safe: list[int] = []

        async def post(n: int) -> None:
            seq = add(store, n)
            assert await commits.wait_until_saved(seq) == ""
            assert store.writer.durable_seq >= seq
            assert store.commit_number(make_record(n)) == 0
            safe.append(n)

        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                for n in range(1_000):
                    nursery.start_soon(post, n)
        assert sorted(safe) == list(range(1_000))
        assert store.writer.commits < 100


async def test_a_record_is_saved_even_if_its_client_disconnects(tmp_path: Path) -> None:
    """A client that disconnects does not stop its record from being saved.

    Other clients are not disturbed.
    """
    with closing(JournalStore(TTL_MS, None, DataDir(tmp_path), T0)) as store:
        commits = Commits(store.writer)
        with trio.CancelScope() as gone:
            gone.cancel()
            await commits.wait_until_saved(add(store, 1))
        assert gone.cancelled_caught
        with trio.fail_after(60):
            assert await commits.wait_until_saved(add(store, 2)) == ""
    with closing(JournalStore(TTL_MS, None, DataDir(tmp_path), T0)) as store:
        assert store.report.restored == 2


@pytest.mark.heavy
async def test_disk_errors_are_reported_at_once_and_end_by_themselves(tmp_path: Path) -> None:
    """While the disk fails, clients get the error at once. When the disk works again, waiting works too."""
    with closing(JournalStore(TTL_MS, None, DataDir(tmp_path / "data"), T0)) as store:
        commits = Commits(store.writer)
        with trio.fail_after(60):
            (tmp_path / "data").rename(tmp_path / "elsewhere")
            lost = add(store, 1)
            assert "cannot be written" in await commits.wait_until_saved(lost)
            assert store.trouble
            assert store.commit_number(make_record(1)) == lost
            assert "cannot be written" in await commits.wait_until_saved(lost)
            (tmp_path / "elsewhere").rename(tmp_path / "data")
            while store.trouble:
                await trio.testing.wait_all_tasks_blocked(0.01)
            assert await commits.wait_until_saved(lost) == ""
            assert await commits.wait_until_saved(add(store, 2)) == ""


class HangingFile(JournalFile):
    """A journal file on a disk that does not answer until the test allows it."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, TTL_MS)
        self.answers = threading.Event()

    def commit(self, added: Sequence[Record], removed: Sequence[bytes]) -> None:
        """Wait until the test lets the disk answer, then commit."""
        assert self.answers.wait(60)
        super().commit(added, removed)


async def test_a_disk_that_hangs_keeps_nobody_for_longer_than_the_limit(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    """After the time limit the client gets an error, so waiting connections do not pile up.

    The record is still saved later.
    """
    create_journal(tmp_path / "journal.sqlite", ())
    file = HangingFile(tmp_path / "journal.sqlite")
    writer = JournalWriter(file)
    commits = Commits(writer)
    writer.add({1: make_record(1)})
    start_s = trio.current_time()
    assert await commits.wait_until_saved(1) == f"the disk has not answered for {DISK_ANSWER_S_MAX:.0f} s"
    assert trio.current_time() - start_s == pytest.approx(DISK_ANSWER_S_MAX)
    file.answers.set()
    wait_durable(writer, 1)
    assert await commits.wait_until_saved(1) == ""
    assert writer.close() == 0


async def test_a_disk_that_hangs_is_an_error_until_it_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients that post later get the error at once.

    The log says when the disk stops answering and when it answers again.
    """
    create_journal(tmp_path / "journal.sqlite", ())
    file = HangingFile(tmp_path / "journal.sqlite")
    writer = JournalWriter(file)
    with structlog.testing.capture_logs() as logs, trio.fail_after(60):
        commits = Commits(writer)
        assert writer.trouble == ""
        writer.add({1: make_record(1)})
        # as if the time limit had passed
        monkeypatch.setattr("storage.journal.writer.DISK_ANSWER_S_MAX", 0.0)
        while not writer.trouble:
            await trio.testing.wait_all_tasks_blocked(0.01)
        assert await commits.wait_until_saved(1) == writer.trouble == "the disk has not answered for 0 s"
        monkeypatch.undo()
        file.answers.set()
        assert await commits.wait_until_saved(1) == ""
        while len(logs) < 2:
            await trio.testing.wait_all_tasks_blocked(0.01)
    assert writer.trouble == ""
    assert [entry["log_level"] for entry in logs] == ["error", "info"]
    assert writer.close() == 0
