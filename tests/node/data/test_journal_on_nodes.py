"""Nodes in the test process whose journals are slow, or were loaded with a wrong clock."""

from contextlib import closing

import pytest

from storage import open_store
from storage.journal.file import create_journal
from tests.node.data.clocks import HOUR_MS, Clock, nodes, until
from tests.storage.journals import make_record


@pytest.mark.parametrize("disk", ["catches up", "fails"])
async def test_a_node_is_not_ready_while_its_copies_wait_for_a_working_disk(tmp_path, monkeypatch, disk):
    monkeypatch.setattr("storage.journal.writer.TRANSACTION_RECORDS_MAX", 2)
    monkeypatch.setattr("storage.journal.writer.DISK_ANSWER_S_MAX", 3_600)
    with closing(open_store(HOUR_MS, None, tmp_path / "data", Clock(0)().wall_ms)) as store:
        async with nodes(tmp_path) as start:
            peer = await start()
            for _ in range(5):
                peer.submit(None, "x", None)
            with store.writer._file_lock:
                node = await start(join=peer, store=store)
                node.serving(["http://127.0.0.1:1"])
                await until(lambda: node.cluster.ready and len(node) == 5)
                assert not node.ready
                if disk == "fails":
                    with monkeypatch.context() as patch:
                        patch.setattr("storage.journal.writer.DISK_ANSWER_S_MAX", 0)
                        await until(lambda: node.ready)
            await until(lambda: node.ready)
            with store.writer._file_lock:
                for _ in range(5):
                    node.submit(None, "x", None)
                assert node.ready


async def test_the_next_record_of_an_id_appears_when_the_clock_is_corrected(tmp_path, monkeypatch):
    monkeypatch.setattr("node.core.SWEEP_S_MAX", 0.05)
    now_ms = Clock(0)().wall_ms
    old = make_record(0, "old", "job/state", now_ms - HOUR_MS - 1_000)
    new = make_record(0, "new", "job/state", now_ms)
    create_journal(tmp_path / "journal.sqlite", [old, new])
    with closing(open_store(HOUR_MS, None, tmp_path, now_ms - HOUR_MS // 2)) as store:
        async with nodes(tmp_path) as start:
            node = await start(-HOUR_MS // 2, store=store)
            node.clock.offset_ms = 0
            await until(lambda: node.get("job/state") == new)
