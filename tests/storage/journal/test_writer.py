"""When the journal's thread pauses between commits, so that several writers share them."""

import math
import threading
from contextlib import closing

import pytest

from storage import JournalWriter
from storage.journal.file import JournalFile, create_journal
from storage.journal.writer import SHARED_COMMITS
from tests.storage.journals import PATIENCE_S, TTL_MS, make_record, wait_durable


class GatedFile(JournalFile):
    """A commit waits until `gate` is set."""

    def __init__(self, path):
        create_journal(path, ())
        super().__init__(path, TTL_MS)
        self.begun, self.gate = threading.Event(), threading.Event()

    def commit(self, added, removed):
        self.begun.set()
        assert self.gate.wait(PATIENCE_S)
        super().commit(added, removed)


class Pauses(threading.Event):
    """Replaces the event that the thread pauses on. It notes after which commits that happens."""

    def __init__(self, writer):
        super().__init__()
        self._writer = writer
        self.after = set()

    def wait(self, timeout=math.inf):
        self.after.add(self._writer.commits)
        return super().wait(timeout)


@pytest.fixture
def file(tmp_path):
    return GatedFile(tmp_path / "journal.sqlite")


def post(writer, seq):
    """Do what a node does for a client's post, up to its answer."""
    writer.add({seq: make_record(seq)})
    writer.hurry()
    wait_durable(writer, seq)


def test_a_lone_writer_meets_no_pause(file, monkeypatch):
    """The copies of peers' records, for which nobody waits, are not a second writer."""
    monkeypatch.setattr("storage.journal.writer.COMMIT_EVERY_S", 3600)
    file.gate.set()
    with closing(JournalWriter(file)) as writer:
        for seq in range(1, 20, 2):
            writer.add({seq: make_record(seq)}, defer=True)
            post(writer, seq + 1)


def test_the_pause_begins_when_writers_overlap_and_ends_when_one_is_left(file):
    with closing(JournalWriter(file)) as writer:
        pauses = writer._closing = Pauses(writer)
        writer.add({1: make_record(1)})
        assert file.begun.wait(PATIENCE_S)
        writer.add({2: make_record(2)})
        file.gate.set()
        wait_durable(writer, 2)
        for seq in range(3, 3 * SHARED_COMMITS):
            post(writer, seq)
    assert pauses.after == set(range(1, SHARED_COMMITS))
