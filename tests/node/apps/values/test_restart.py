"""A start indexes the values while the journal loads, and reads none of them a second time."""

from unittest.mock import Mock

import pytest
import trio

from dayfly.running import serve
from node.node import system_clock
from storage import StoreLimits, StoreUnreadable
from storage.journal.file import create_journal
from tests.cluster.peer import config
from tests.contracts.stores import make_record
from tests.storage.journals import overwrite


@pytest.fixture
async def values():
    first_ms = system_clock().wall_ms - 1_000
    return [make_record(f"home/{n}", first_ms + n, f"{n}.5 kWh", "series: used\n") for n in range(20)]


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Start a node without memory for records. Return its numeric names, and a count and a current value."""
    found = []

    async def look(node, host):
        names = list(node.series.numeric_names("", ""))
        found.extend([names, node.series.count("home/used"), node.series.newest("home/used")])

    async def start():
        await serve.serve(config(("data_dir", str(tmp_path))), Mock(stopping=trio.Event()))
        return found

    monkeypatch.setattr(serve, "_run", look)
    monkeypatch.setattr("node.data.open_journal.StoreLimits", lambda *_: StoreLimits(memory_bytes=0))
    monkeypatch.setattr("storage.journal.restore.READ_ROWS", 4)
    return start


def unreadable(file, keys):
    """Stand in for `JournalFile.lookup`, and fail when the first row is taken."""
    yield from ()
    raise StoreUnreadable("disk I/O error")


async def test_a_start_reads_no_value_back(tmp_path, monkeypatch, values, start):
    create_journal(tmp_path / "journal.sqlite", values)
    monkeypatch.setattr("storage.journal.file.JournalFile.lookup", unreadable)
    assert await start() == [["home/used"], 20, values[-1]]


async def test_values_count_once_after_a_repair(tmp_path, values, start):
    create_journal(tmp_path / "journal.sqlite", values)
    overwrite(tmp_path, b"19.5 kWh", b"99.5 kWh")
    assert await start() == [["home/used"], 19, values[-2]]


async def test_a_retracted_value_whose_row_outlived_a_crash_does_not_count(tmp_path, values, start):
    tombstone = make_record("home/3", values[-1].time_stamp + 1, "")
    create_journal(tmp_path / "journal.sqlite", [*values, tombstone])
    assert await start() == [["home/used"], 19, values[-1]]
