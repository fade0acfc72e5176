"""Checks that test_files.py runs with a Windows Python, which has no pytest."""

import io
import os
import sys
import tempfile
import time
from contextlib import closing, contextmanager
from pathlib import Path
from unittest.mock import patch

from dayfly.client.local_file import read_file
from storage import DataDir, StoreLimits, StoreUnusable, open_store, read_peers, write_peers
from storage.files.blob import Blob
from storage.files.blob_store import BlobStore
from storage.files.spool import Spool
from storage.system import open_file
from tests.storage.journals import add, evict, held, make_record, open_journal, overwrite, wait_for
from validator.manifest import CHUNK_BYTES

# Text mode would change the line ends, and stop at Ctrl-Z.
DATA = b"a\r\nb\n\x1a\x00\xff" * (CHUNK_BYTES // 3)


def uploaded(folder):
    spool = Spool(folder / "upload")
    spool.create()
    spool.save_note(lambda _: b"one")
    spool.save_note(lambda _: b"two")
    spool.append(DATA)
    manifest = spool.manifest("a.bin", "application/octet-stream")
    spool.finish(folder / "blob")
    return Blob(folder / "blob", manifest), manifest


def chunks_arrive_in_any_order(folder):
    whole, manifest = uploaded(folder)
    assert whole.path.read_bytes() == DATA
    copy = Blob(folder / "copy", manifest)
    for number in (3, 2, 0):
        assert copy.write_chunk(number, whole.read_chunk(number))
    assert Blob(folder / "copy", manifest).recover() == 0b1101
    assert copy.write_chunk(1, whole.read_chunk(1))
    copy.finish()
    assert copy.path.read_bytes() == DATA


@contextmanager
def closing_soon(reader):
    """Close `reader` once the block has slept for 0.1 s. A timer's thread could come after the last try."""
    slept_s = 0.0

    def sleep(pause_s):
        nonlocal slept_s
        real_sleep(pause_s)
        slept_s += pause_s
        if slept_s >= 0.1:
            reader.close()

    real_sleep = time.sleep
    with reader, patch("time.sleep", sleep):
        yield


def a_blob_is_deleted_under_its_reader(folder):
    blob, _ = uploaded(folder)
    # Before Windows 10, the name stays until the reader is closed.
    with open(open_file(blob.path, os.O_RDONLY), "rb") as reader, closing_soon(reader):
        blob.remove()
    assert not blob.folder.exists()


def a_file_is_replaced_under_a_brief_reader(folder):
    write_peers(folder / "peers.json", ["a:1"])
    with closing_soon((folder / "peers.json").open("rb")):
        write_peers(folder / "peers.json", ["b:2"])
    assert read_peers(folder / "peers.json") == ["b:2"]


def a_data_directory_has_one_owner(folder):
    first = DataDir(folder)
    try:
        DataDir(folder)
    except StoreUnusable as error:
        refusal = str(error)
    assert f"in use by process {os.getpid()}" in refusal
    first.release()
    DataDir(folder).release()


def a_damaged_journal_is_set_aside(folder):
    (folder / "journal.sqlite").write_bytes(b"junk" * 5000)
    for _ in range(2):
        open_store(1000, data_dir=folder, wall_ms=10**12).close()
    assert len(list(folder.glob("journal-damaged-*.sqlite"))) == 1


def evicted_records_are_read_back_checked_and_erased(folder):
    records = [make_record(n, f"text {n:03} " + "x" * 500) for n in range(100)]
    limits = StoreLimits(memory_bytes=0)
    with closing(open_journal(folder, limits=limits)) as store:
        add(store, *records)
        evict(store)
        assert held(store) == records
    with closing(open_journal(folder, limits=limits)) as store:
        overwrite(folder, b"text 000", b"TEXT 000")
        assert held(store) == records[1:]
        add(store, records[0], tombstone := make_record(200, "", records[-1].id))
        evict(store)
        assert held(store) == [*records[:-1], tombstone]
        files = folder / "journal.sqlite", folder / "journal.sqlite-wal"
        wait_for(lambda: not any(b"text 099" in file.read_bytes() for file in files))
    assert [path.name for path in folder.glob("journal*")] == ["journal.sqlite"]


def only_abandoned_temporary_folders_are_deleted(folder):
    store = BlobStore(None, None)
    ours = store.new_folder("a").parent
    assert ours.parent == Path(tempfile.gettempdir())
    abandoned = ours.with_name("dayfly-files-abandoned")
    abandoned.mkdir()
    (abandoned / "locked").touch()
    BlobStore(None, None).open()
    assert (ours / "locked").exists()
    assert not abandoned.exists()
    store.close()
    assert not ours.exists()


def a_pipe_is_not_taken_for_seekable(folder):
    class Silent:
        def report(self, progress):
            pass

    for source in (sys.stdin.buffer, io.BytesIO(b"piped\r\n")):
        with read_file(source, "a.txt", None, Silent()) as file:
            assert (file.manifest.size, file.has_changed()) == (7, False)


CHECKS = (
    chunks_arrive_in_any_order,
    a_blob_is_deleted_under_its_reader,
    a_file_is_replaced_under_a_brief_reader,
    a_data_directory_has_one_owner,
    a_damaged_journal_is_set_aside,
    evicted_records_are_read_back_checked_and_erased,
    only_abandoned_temporary_folders_are_deleted,
    a_pipe_is_not_taken_for_seekable,
)

if __name__ == "__main__":
    for check in CHECKS:
        with tempfile.TemporaryDirectory(prefix="Zoë Ελ #%41 ") as temporary:
            check(Path(temporary))
        print(check.__name__)
