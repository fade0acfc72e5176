"""Test the journal on a full disk. The node goes on working, confirms only what is on the disk, and writes
the rest as soon as there is space again.

Most tests fill a small file system of their own, which needs the right to mount. The last one sets a limit on
the size of files, which every user can do.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from storage import Inserted, JournalBehind, JournalStore, StoreFull, StoreUnusable
from tests.mounts import mounted
from tests.storage.journal.disk import fill
from tests.storage.journals import (
    ROOT,
    T0,
    TTL_MS,
    Watch,
    add,
    clean,
    copy_as_after_a_crash,
    damage,
    held,
    make_record,
    open_journal,
    wait_durable,
    wait_for,
)

pytestmark = pytest.mark.usefixtures("any_memory")


@pytest.fixture(params=[4])
def small_disk(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    """Mount an empty file system of this many megabytes."""
    path = tmp_path / "disk"
    path.mkdir()
    with mounted(path, f"size={request.param}m"):
        yield path


def add_until_error(store: JournalStore, raw: str = "x" * 500) -> int:
    """Add records until one cannot be written. Return how many were added."""
    n = 0
    while not store.writer.trouble:
        n += 1
        store.add(make_record(n, f"{n} {raw}"), T0)
        wait_for(lambda seq=n: store.writer.durable_seq >= seq or store.writer.trouble)
        assert n < 100_000
    return n


@pytest.mark.heavy
def test_a_store_survives_a_full_disk(small_disk: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store goes on in memory. It reports the trouble, keeps a limited number of unwritten records, and
    writes them when there is space.
    """
    with closing(open_journal(small_disk / "data")) as store:
        watch = Watch(store)
        fill(small_disk / "ballast")
        count = add_until_error(store)
        assert f"{small_disk}/data/journal.sqlite cannot be written: " in store.writer.trouble
        assert store.writer.durable_seq < count == len(held(store))
        # Records from peers are still accepted, up to a limit.
        monkeypatch.setattr("storage.journal.writer.QUEUED_RECORDS_MAX", store.writer.waiting + 3)
        for n in range(count + 1, count + 4):
            assert isinstance(store.add(make_record(n), T0), Inserted)
        before = store.statistics()
        with pytest.raises(
            StoreFull, match=r"wait to be written to the journal: .* cannot be written"
        ) as full:
            store.add(make_record(count + 4), T0)
        assert isinstance(full.value, JournalBehind)
        assert store.statistics() == before
        (small_disk / "ballast").unlink()
        watch.wait(lambda: store.writer.durable_seq == count + 3 and not store.writer.trouble)
        add(store, make_record(count + 4))
        expected = held(store)
    with closing(open_journal(small_disk / "data")) as store:
        assert held(store) == expected
        assert store.report.damage == ""


@pytest.mark.parametrize("small_disk", [64], indirect=True)
@pytest.mark.heavy
def test_on_a_full_disk_expired_records_make_space(small_disk: Path) -> None:
    """Removing expired records frees enough space for those that wait."""
    with closing(open_journal(small_disk / "data")) as store:
        count = add_until_error(store, "x" * 50_000)
        assert "MB free to remove expired records" in store.writer.trouble
        ended = len(store.expire(T0 + TTL_MS + count * 9 // 10, count))
        assert ended >= count // 2
        clean(store, T0 + TTL_MS + count * 9 // 10)
        wait_for(lambda: not store.writer.trouble)
        expected = held(store)
        assert expected
    with closing(open_journal(small_disk / "data")) as store:
        assert held(store) == expected


@pytest.mark.heavy
def test_on_a_full_disk_a_replaced_record_keeps_its_row(small_disk: Path) -> None:
    """A peer's record replaces ours, but cannot be written yet. Until then, our confirmed record must stay in
    the file.
    """
    path, ballast = small_disk / "data", small_disk / "ballast"
    ours, theirs, over = make_record(9, id="x"), make_record(8, id="x"), make_record(0)
    with closing(open_journal(path)) as store:
        add(store, over, ours)
        with ballast.open("wb", buffering=0) as file:
            while os.statvfs(path).f_bavail * os.statvfs(path).f_frsize > 400_000:
                file.write(b"\x01" * 65_536)
        watch = Watch(store)
        assert store.add(theirs, T0) == Inserted(3, ours)
        watch.wait(lambda: "MB free to remove expired records" in store.writer.trouble)
        assert store.expire(T0 + TTL_MS, 10) == [over]
        store.writer.remove_expired(over.key + b"\0")
        watch.wait(lambda: not store.writer._clean)
        copy_as_after_a_crash(path, small_disk.parent / "copy")
        ballast.unlink()
        watch.wait(lambda: store.writer.durable_seq == 3)
    for name, expected in (("copy", ours), ("disk/data", theirs)):
        with closing(open_journal(small_disk.parent / name)) as store:
            assert held(store) == [expected]


def test_a_store_on_a_full_disk_opens_and_serves(small_disk: Path) -> None:
    """After a restart on a full disk, all confirmed records are back."""
    with closing(open_journal(small_disk / "data")) as store:
        records = [make_record(n) for n in range(100)]
        add(store, *records)
        copy_as_after_a_crash(small_disk / "data", small_disk / "copy")
    fill(small_disk / "ballast")
    store = open_journal(small_disk / "copy")
    assert held(store) == records
    store.add(make_record(200, "y" * 500_000), T0)
    with pytest.raises(OSError, match=r"1 records could not be saved: .* cannot be written"):
        store.close()
    (small_disk / "ballast").unlink()
    with closing(open_journal(small_disk / "copy")) as store:
        assert held(store) == records


@pytest.mark.heavy
def test_a_damaged_journal_on_a_full_disk_is_left_as_it_is(small_disk: Path) -> None:
    """There is no space to repair it. The error says how much is needed, and nothing is lost."""
    records = [make_record(n, f"{n:04}" * 250) for n in range(300)]
    with closing(open_journal(small_disk / "data")) as store:
        add(store, *records)
    journal = small_disk / "data" / "journal.sqlite"
    damaged = damage(journal)
    fill(small_disk / "ballast")
    with pytest.raises(StoreUnusable, match=r"is damaged \(.*\), and a new one cannot be written .* 1 MB"):
        open_journal(small_disk / "data")
    assert journal.read_bytes() == damaged
    assert sorted(p.name for p in journal.parent.iterdir()) == ["dayfly.lock", "journal.sqlite"]
    (small_disk / "ballast").unlink()
    with closing(open_journal(small_disk / "data")) as store:
        assert held(store) == records


@pytest.mark.heavy
def test_a_store_survives_while_its_directory_is_gone(tmp_path: Path) -> None:
    """For example, somebody unmounts the disk by mistake and mounts it again. The store reports the trouble
    and then recovers by itself.
    """
    with closing(open_journal(tmp_path / "data")) as store:
        add(store, make_record(1))
        (tmp_path / "data").rename(tmp_path / "elsewhere")
        store.add(make_record(2), T0)
        watch = Watch(store)
        watch.wait(lambda: "cannot be written" in store.writer.trouble)
        (tmp_path / "elsewhere").rename(tmp_path / "data")
        watch.wait(lambda: store.writer.durable_seq == 2 and not store.writer.trouble)
        add(store, make_record(3))
    with closing(open_journal(tmp_path / "data")) as store:
        assert held(store) == [make_record(n) for n in (1, 2, 3)]


@pytest.mark.heavy
def test_a_store_survives_a_limit_on_file_sizes(tmp_path: Path) -> None:
    """This test runs without the right to mount. A limit on file sizes acts like a full disk."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.storage.journal.test_full_disk", str(tmp_path)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert done.returncode == 0, done.stderr
    count = int(done.stdout)
    with closing(open_journal(tmp_path)) as store:
        assert len(held(store)) == count


def main() -> None:
    """Write until the limit stops it, remove the limit, and print the number of records."""
    import resource

    store = open_journal(Path(sys.argv[1]))
    _, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (300_000, hard))
    count = add_until_error(store)
    assert store.writer.durable_seq < count
    assert "journal.sqlite cannot be written" in store.writer.trouble, store.writer.trouble
    resource.setrlimit(resource.RLIMIT_FSIZE, (hard, hard))
    wait_durable(store.writer, count)
    wait_for(lambda: not store.writer.trouble)  # it ends a moment after the commit
    store.close()
    os.write(1, b"%d\n" % count)


if __name__ == "__main__":
    main()
