"""A new node copies a store that is larger than its write queue, over a link that is faster than its disk."""

import time

import pytest

from storage.journal.file import JournalFile
from tests.processes import cluster, free_port
from tests.system.durable import durable_node, fill_journal, running

RECORDS = 16_000


def slow_down_commits():
    commit = JournalFile.commit

    def slowly(self, added, removed):
        time.sleep(0.2)
        commit(self, added, removed)

    JournalFile.commit = slowly


@pytest.mark.heavy
def test_a_new_node_waits_for_its_disk_and_is_ready_only_with_all_records(tmp_path):
    (tmp_path / "old").mkdir()
    fill_journal(tmp_path / "old", RECORDS)
    address = f"127.0.0.1:{free_port()}"
    with cluster() as c:
        c.add("--data-dir", str(tmp_path / "old"), "--peer", address).wait_ready()
        new = durable_node(tmp_path / "new", "--cluster", c.name, "--join", address)
        new.constants["storage.journal.writer.QUEUED_RECORDS_MAX"] = RECORDS // 4
        new.prepare = slow_down_commits
        with running(new):
            assert new.wait_ready().records == RECORDS
            assert "is full" not in new.log.read_text()
