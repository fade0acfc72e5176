"""A blob accepts only the right chunks, and finds them again after a crash."""

import hashlib
import os
import tempfile
import threading
import time
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest

from storage.files import Blob, Damaged, Spool, save_whole
from storage.files import blob as module
from storage.files.blob import write_at
from tests.files import MIB, noise
from tests.processes import wait_until
from validator.manifest import PAGE_CHUNKS, FileHasher, Manifest, parse_manifest

CHUNKS = [noise(MIB, 0), noise(MIB, 1), noise(MIB, 2), b"the end"]
PAGE = b"".join(hashlib.sha256(chunk).digest() for chunk in CHUNKS)


def hexed(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


MANIFEST = Manifest("a", 3 * MIB + 7, "text/plain", hexed(b"".join(CHUNKS)), (hexed(PAGE),))


@pytest.mark.parametrize("step", [1000, MIB, MIB + 1, 9 * MIB])
def test_the_manifest_does_not_depend_on_how_the_bytes_arrive(step: int) -> None:
    hasher, data = FileHasher(), b"".join(CHUNKS)
    for start in range(0, len(data), step):
        hasher.update(data[start : start + step])
    assert parse_manifest(hasher.manifest("a", "text/plain").text()) == MANIFEST


def test_a_wrong_chunk_is_not_written() -> None:
    with tempfile.TemporaryDirectory() as folder:
        blob = Blob(Path(folder), MANIFEST)
        assert not blob.write_chunk(4, PAGE[::-1])
        assert blob.write_chunk(4, PAGE)
        assert not blob.write_chunk(0, CHUNKS[1])
        assert not blob.path.exists()


def test_after_a_crash_only_right_chunks_count(tmp_path: Path) -> None:
    blob = Blob(tmp_path, MANIFEST)
    for number in (4, 3, 0, 2):
        assert blob.write_chunk(number, [*CHUNKS, PAGE][number])
    write_at(blob.path, 2 * MIB + 4096, bytes(4096))  # the disk had not saved this block
    assert Blob(tmp_path, MANIFEST).recover() == 0b11001


@pytest.mark.parametrize("data", [b"", b"a"])
def test_a_blob_of_a_batch_outlasts_a_power_cut_that_loses_its_mark(tmp_path: Path, data: bytes) -> None:
    save_whole([(tmp_path / "copy", data)])
    (tmp_path / "copy" / module.WHOLE_NAME).unlink()
    assert Blob(tmp_path / "copy", Manifest("a", len(data), "text/plain", hexed(data))).recover() == 1


def test_a_removed_copy_stays_away(tmp_path: Path) -> None:
    blob = Blob(tmp_path / "copy", MANIFEST)
    blob.remove()
    with pytest.raises(FileNotFoundError):
        blob.write_chunk(4, PAGE)
    assert not blob.folder.exists()


def test_a_file_above_32_gib_has_a_second_page(tmp_path: Path) -> None:
    size, page = PAGE_CHUNKS * MIB + 7, PAGE[-32:]
    blob = Blob(tmp_path, Manifest("a", size, "text/plain", "0" * 64, ("0" * 64, hexed(page))))
    with pytest.raises(Damaged):
        blob.write_chunk(PAGE_CHUNKS, CHUNKS[3])
    assert blob.write_chunk(PAGE_CHUNKS + 2, page)
    assert blob.write_chunk(PAGE_CHUNKS, CHUNKS[3])
    assert blob.read(size - 3, size) == b"end"
    blob.remove()


@pytest.mark.parametrize("way_in", ["upload", "peer"])
def test_a_chunk_is_hashed_again_only_if_it_may_have_changed(tmp_path, monkeypatch, way_in):
    blob, hashed = Blob(tmp_path, MANIFEST), []
    for number in (4, 0, 1, 2, 3):
        assert blob.write_chunk(number, [*CHUNKS, PAGE][number])
    if way_in == "upload":
        blob = Blob(tmp_path, MANIFEST)
        blob.mark_fresh()
    monkeypatch.setattr(module, "sha256", lambda data: hashed.append(data) or hashlib.sha256(data))
    assert [blob.read_for_peer(number) for number in range(4)] == CHUNKS
    assert not hashed

    written_ns = blob.path.stat().st_mtime_ns
    write_at(blob.path, MIB, b"rot")
    os.utime(blob.path, ns=(0, written_ns + 10**9))  # the clock of a file system can be coarse
    with pytest.raises(Damaged):
        blob.read_for_peer(1)

    os.utime(blob.path, ns=(0, written_ns))  # a failing disk leaves the time as it is
    later_s = time.monotonic() + module.FRESH_S
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: later_s))
    with pytest.raises(Damaged):
        blob.read_for_peer(1)


def test_an_upload_in_large_and_small_pieces_is_hashed_in_order(tmp_path):
    spool, data = Spool(tmp_path / "upload"), b"".join(CHUNKS)
    spool.create()
    for start, stop in pairwise((0, MIB + 5, MIB + 9, 2 * MIB, len(data))):
        spool.append(data[start:stop])
    assert not spool.hash_more()
    assert spool.manifest("a", "text/plain") == MANIFEST


def test_an_upload_does_not_finish_after_a_sync_has_failed_in_the_background(tmp_path, monkeypatch):
    def fail(path):
        raise OSError("the disk has failed")

    monkeypatch.setattr("storage.files.spool.FLUSH_BYTES", MIB)
    monkeypatch.setattr("storage.files.spool.save", fail)
    spool = Spool(tmp_path / "upload")
    spool.create()
    spool.append(CHUNKS[0])
    with pytest.raises(OSError, match="the disk has failed"):
        spool.finish(tmp_path / "blob")
    assert not list(tmp_path.glob("*/whole"))


def note(synced):
    return b"%d" % synced


def test_the_note_of_an_upload_follows_the_syncs_in_the_background(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.files.spool.FLUSH_BYTES", MIB)
    spool = Spool(tmp_path / "upload")
    spool.create()
    spool.save_note(note)
    spool.append(CHUNKS[0])
    spool.append(b"unsynced")
    wait_until(lambda: spool.read_note() == note(MIB), "the note counts the first chunk")
    spool.sync()
    assert spool.read_note() == note(MIB + 8)


@pytest.mark.parametrize(("synced", "kept"), [(0, 0), (3, 3), (5, 5), (9, 5), (None, 5)])
def test_a_recovered_upload_keeps_what_was_synced_and_its_note_never_counts_more(tmp_path, synced, kept):
    (tmp_path / "bytes").write_bytes(b"hello")
    (tmp_path / "note").write_bytes(b"of 0.11.0" if synced is None else note(synced))
    spool = Spool(tmp_path)
    spool.recover(note, synced)
    assert (spool.size, (tmp_path / "bytes").read_bytes()) == (kept, b"hello"[:kept])
    spool.append(b"unsynced")
    assert spool.read_note() == note(kept)


def test_an_upload_is_hashed_again_after_a_sync_has_failed_in_the_background(tmp_path, monkeypatch):
    def fail(path):
        raise OSError("the disk has failed")

    monkeypatch.setattr("storage.files.spool.FLUSH_BYTES", MIB)
    spool, data = Spool(tmp_path / "upload"), b"".join(CHUNKS)
    spool.create()
    spool.append(data[:5])
    spool.save_note(note)
    with monkeypatch.context() as patch:
        patch.setattr("storage.files.spool.save", fail)
        spool.append(bytes(MIB))
        with pytest.raises(OSError, match="the disk has failed"):
            spool.append(bytes(MIB))
    assert (spool.size, spool.read_note()) == (5, note(5))
    spool.append(data[5:])
    while spool.hash_more():
        pass
    assert spool.manifest("a", "text/plain") == MANIFEST


def test_a_slow_disk_saves_the_note_of_an_upload_less_often(tmp_path, monkeypatch):
    """Each sync here runs only once the spool waits for it, so the disk is always behind."""

    def submit(work, *arguments, **options):
        return SimpleNamespace(done=lambda: False, result=lambda: work(*arguments, **options))

    monkeypatch.setattr("storage.files.spool.FLUSH_BYTES", 10)
    monkeypatch.setattr("storage.files.spool._NOTE_EVERY_BYTES", 80)
    monkeypatch.setattr("storage.files.spool._SYNCERS", SimpleNamespace(submit=submit))
    noted = []
    spool = Spool(tmp_path / "upload")
    spool.create()
    spool.save_note(lambda synced: noted.append(synced) or note(synced))
    for _ in range(16):
        spool.append(bytes(10))
    spool.sync()
    assert noted == [0, 10, 90, 160]


def test_the_syncs_of_a_batch_overlap_without_syncfs(tmp_path, monkeypatch):
    together = threading.Barrier(8, timeout=30)
    monkeypatch.setattr("storage.system.can_syncfs", lambda _: False)
    monkeypatch.setattr("storage.files.batch.save", lambda _: together.wait())
    save_whole([(tmp_path / str(number), b"a") for number in range(16)])
    assert len(list(tmp_path.glob("*/whole"))) == 16
