"""Test damaged journals. SQLite reads what it can, no record comes back changed, and the damaged file is
kept.
"""

import random
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from storage import JournalReport, StoreLimits
from storage.journal.file import create_journal
from tests.contracts.stores import FAST_DIR
from tests.storage.journals import (
    T0,
    TTL_MS,
    add,
    copy_as_after_a_crash,
    damage,
    held,
    make_record,
    open_journal,
)
from validator import Record

SHAPES = {0: "x" * 3_000, 1: "é🦔" * 300, 2: "y" * 40_000}
RECORDS = [
    make_record(n, f"{n} " + SHAPES.get(n % 100, "z" * (n % 300)), time_stamp=T0 - (1_500 - n) * 50_000)
    for n in range(1_500)
]
"""Records from the last 21 hours. Some need more than one page of the file."""

PAGE_BYTES = 8_192
LEAF, LEAF_ROWS_MAX = b"\x0a", 60
"""The first byte of a page without child pages, and more rows than such a page can hold."""


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    """Return a directory in memory if there is one: these tests open many journals and need no real disk."""
    with tempfile.TemporaryDirectory(prefix="dayfly-damage-", dir=FAST_DIR) as name:
        yield Path(name)


@pytest.fixture(scope="module")
def journal(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """Return an intact journal with all `RECORDS`."""
    path = tmp_path_factory.mktemp("journal") / "journal.sqlite"
    create_journal(path, RECORDS)
    return path.read_bytes()


def opened(path: Path, journal: bytes, log: bytes = b"") -> tuple[set[Record], JournalReport]:
    """Open a data directory with these files twice. The second time nothing may be wrong."""
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir()
    (path / "journal.sqlite").write_bytes(journal)
    if log:
        (path / "journal.sqlite-wal").write_bytes(log)
    with closing(open_journal(path)) as store:
        found, report = held(store), store.report
        assert report.restored == len(found)
    with closing(open_journal(path)) as store:
        assert held(store) == found
        assert (store.report.damage, store.report.damaged_path) == ("", None)
    return set(found), report


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]


def damaged(journal: bytes) -> Iterator[bytes]:
    """Yield the journal with another page damaged each time."""
    rng = random.Random(11)
    leaves = [at for at in range(0, len(journal), PAGE_BYTES) if journal[at : at + 1] == LEAF]
    for _ in range(3):
        at, other = rng.choice(leaves), rng.choice(leaves)
        yield flipped(journal, at + rng.randrange(PAGE_BYTES))
        yield flipped(journal, at + rng.randrange(12))
        for page in (bytes(PAGE_BYTES), rng.randbytes(PAGE_BYTES), journal[other : other + PAGE_BYTES]):
            yield journal[:at] + page + journal[at + PAGE_BYTES :]


def test_a_damaged_page_costs_at_most_its_own_records(tmp_path: Path, journal: bytes) -> None:
    """Bits are changed and pages overwritten. All records on other pages are still there, and every loss is
    reported.
    """
    assert opened(tmp_path / "d", journal)[0] == set(RECORDS)
    lost = 0
    for content in damaged(journal):
        found, report = opened(tmp_path / "d", content)
        assert found <= set(RECORDS)
        missing = len(RECORDS) - len(found)
        assert missing <= LEAF_ROWS_MAX
        assert report.damage or not missing
        if report.damaged_path is None:
            assert missing <= 1
        else:
            assert report.damaged_path.name == "journal-damaged-20270115T080000.sqlite"
            assert report.damaged_path.read_bytes() == content
        lost += missing
    assert lost


def test_the_records_between_two_damaged_pages_are_rescued(tmp_path, journal):
    pages = {at: journal[at : at + PAGE_BYTES] for at in range(0, len(journal), PAGE_BYTES)}
    for some in (RECORDS[350:352], RECORDS[1_150:1_152]):  # One of two neighbours is in a leaf.
        at = next(at for at, page in pages.items() if page[:1] == LEAF and any(r.key in page for r in some))
        journal = journal[:at] + bytes(PAGE_BYTES) + journal[at + PAGE_BYTES :]
    found, _ = opened(tmp_path / "d", journal)
    assert set(RECORDS[352 + LEAF_ROWS_MAX : 1_150 - LEAF_ROWS_MAX]) <= found < set(RECORDS)
    assert len(found) >= len(RECORDS) - 2 * LEAF_ROWS_MAX


def test_a_file_that_was_cut_off_opens(tmp_path: Path, journal: bytes) -> None:
    """SQLite reads the pages that are still there."""
    for part in (1 / len(journal), 0.01, 0.3, 0.6, 0.99):
        found, report = opened(tmp_path / "d", journal[: int(len(journal) * part)])
        assert found < set(RECORDS)
        assert report.damage
    assert len(found) > len(RECORDS) // 2


@pytest.mark.heavy
def test_a_damaged_log_loses_no_commit_before_the_damage(tmp_path: Path) -> None:
    """SQLite stops reading its log at the first wrong byte. Later commits are lost on this node, but other
    nodes have them.
    """
    sizes: list[tuple[int, int]] = []  # pairs: size of the log, and how many records were saved by then
    with closing(open_journal(tmp_path / "open")) as store:
        for n in range(0, 200, 10):
            add(store, *RECORDS[n : n + 10])
            sizes.append(((tmp_path / "open" / "journal.sqlite-wal").stat().st_size, n + 10))
        copy_as_after_a_crash(tmp_path / "open", tmp_path / "copy")
    journal, log = ((tmp_path / "copy" / f"journal.sqlite{s}").read_bytes() for s in ("", "-wal"))
    rng = random.Random(12)
    for at in [0, 31, 33, len(log) - 1, *(rng.randrange(len(log)) for _ in range(6))]:
        durable = max((count for size, count in sizes if size <= at), default=0)
        for damaged in (log[:at], flipped(log, at)):
            found, _ = opened(tmp_path / "d", journal, damaged)
            assert set(RECORDS[:durable]) <= found <= set(RECORDS[:200])


@pytest.mark.parametrize("content", [b"\x00" * 20_000, b"not a database" * 500])
def test_a_file_that_is_no_journal_is_set_aside(tmp_path: Path, content: bytes) -> None:
    """The node starts with an empty store and reports it."""
    found, report = opened(tmp_path / "d", content)
    assert found == set()
    assert report.damage == "file is not a database"
    assert report.damaged_path is not None
    assert report.damaged_path.read_bytes() == content


def test_the_log_of_a_missing_journal_is_set_aside(tmp_path: Path) -> None:
    """Someone removed journal.sqlite and left its log. The log must not be taken for that of the new
    journal."""
    (tmp_path / "journal.sqlite-wal").write_bytes(b"a log")
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == []
        assert store.report.damage == (
            "the journal was missing; only its write-ahead log was found. A new journal was made"
        )
        assert Path(f"{store.report.damaged_path}-wal").read_bytes() == b"a log"


def test_an_empty_file_opens(tmp_path: Path) -> None:
    """A power cut can leave one."""
    found, report = opened(tmp_path / "d", b"")
    assert (found, report.damage) == (
        set(),
        "the header of the file is damaged or does not belong to a Dayfly journal",
    )


def test_files_that_are_damaged_in_the_same_second_get_different_names(tmp_path: Path) -> None:
    """A file that was set aside is never overwritten."""
    contents = [word * 1_000 for word in (b"one", b"three", b"two")]
    for content in contents:
        (tmp_path / "journal.sqlite").write_bytes(content)
        open_journal(tmp_path).close()
    kept = sorted(p.read_bytes() for p in tmp_path.glob("journal-damaged-*"))
    assert kept == contents


def test_expired_records_of_a_damaged_file_do_not_come_back(tmp_path: Path, journal: bytes) -> None:
    """Only living records are read from it."""
    (tmp_path / "journal.sqlite").write_bytes(flipped(journal, len(journal) - 20))
    now_ms = RECORDS[1_000].time_stamp + TTL_MS - 1
    with closing(open_journal(tmp_path, now_ms)) as store:
        assert store.report.damage
        assert set(held(store)) <= set(RECORDS[1_000:])
        assert len(held(store)) >= 500 - LEAF_ROWS_MAX


@pytest.mark.heavy
def test_a_page_of_expired_records_in_the_place_of_another_does_not_stop_the_start(
    tmp_path: Path, journal: bytes
) -> None:
    """The disk wrote a page to a wrong place. Its expired records are left out, and all others come back."""
    now_ms = RECORDS[1_000].time_stamp + TTL_MS - 1
    leaves = [at for at in range(0, len(journal), PAGE_BYTES) if journal[at : at + 1] == LEAF]
    pages = {at: journal[at : at + PAGE_BYTES] for at in leaves}
    expired = next(page for page in pages.values() if RECORDS[10].id.encode() in page)
    living = [at for at, page in pages.items() if any(r.id.encode() in page for r in RECORDS[1_050:])]
    for at in (living[0], living[5], living[-1]):
        (tmp_path / f"{at}").mkdir()
        content = journal[:at] + expired + journal[at + PAGE_BYTES :]
        (tmp_path / f"{at}" / "journal.sqlite").write_bytes(content)
        with closing(open_journal(tmp_path / f"{at}", now_ms)) as store:
            assert store.report.damage
            assert set(held(store)) <= set(RECORDS[1_000:])
            assert len(held(store)) >= 500 - LEAF_ROWS_MAX


def test_records_of_a_damaged_file_that_exceed_the_limits_are_reported(tmp_path: Path) -> None:
    """They are in the new journal too, so a start with larger limits loads them."""
    with closing(open_journal(tmp_path)) as store:
        add(store, *RECORDS[:50])
    damage(tmp_path / "journal.sqlite")
    with closing(open_journal(tmp_path, limits=StoreLimits(records_max=15))) as store:
        assert held(store) == RECORDS[:15]
        assert store.report.left_out == 35
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == RECORDS[:50]


@pytest.mark.parametrize("moved", [(), ("-wal",), ("-wal", "")])
def test_an_interrupted_replacement_is_completed(
    tmp_path: Path, journal: bytes, moved: tuple[str, ...]
) -> None:
    """The node was killed between two renames: it uses the new journal and keeps the damaged one."""
    create_journal(tmp_path / "journal-restored.sqlite", RECORDS)
    for suffix, content in (("-wal", b"a log"), ("", journal)):
        name = "journal-damaged-20270101T000000.sqlite" if suffix in moved else "journal.sqlite"
        (tmp_path / f"{name}{suffix}").write_bytes(content)
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == RECORDS
        assert store.report.damage == (
            ""
            if "" in moved
            else "Dayfly was stopped while it replaced a damaged journal; the replacement is complete now"
        )
    kept = sorted(p.read_bytes() for p in tmp_path.glob("journal-damaged-*"))
    assert kept == sorted([journal, b"a log"])


def test_a_file_that_was_being_written_is_removed(tmp_path: Path) -> None:
    """The node was killed while it created the first journal or a new one."""
    (tmp_path / "journal.sqlite.partial").write_bytes(b"SQLite")
    (tmp_path / "journal-restored.sqlite.partial").write_bytes(b"SQLite")
    with closing(open_journal(tmp_path)) as store:
        add(store, RECORDS[0])
        assert store.report.damage == ""
    assert sorted(p.name for p in tmp_path.iterdir()) == ["dayfly.lock", "journal.sqlite"]
