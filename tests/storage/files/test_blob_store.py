"""The quota for files, the disk's reserve, and the folders of blobs."""

from contextlib import closing

import pytest

from storage.files.blob_store import GIB, TEMPORARY_BYTES_MAX, BlobStore, NoSpace, Reservation
from storage.system import DiskSpace
from validator.manifest import FILE_BYTES_MAX

# A twentieth of this disk stays free: 500 bytes and 50 inodes. A blob spends 30 bytes more, and 4 inodes.
SMALL = DiskSpace(bytes=10_000, free_bytes=10_000, inodes=1000, free_inodes=1000, block_bytes=10)
HUGE = DiskSpace(bytes=2**60, free_bytes=2**60, inodes=10**9, free_inodes=10**9, block_bytes=10)


@pytest.fixture
def store_on(tmp_path, monkeypatch):
    def make(disk, bytes_max=2**60):
        monkeypatch.setattr("storage.system.disk_space", lambda _: disk)
        return BlobStore(tmp_path, bytes_max)

    return make


@pytest.fixture
def temporary(tmp_path, monkeypatch):
    """Provide the folder in which a store without a data directory makes its own."""
    monkeypatch.setattr("storage.system.large_temporary_folder", lambda: tmp_path)
    return tmp_path


def refusal(store, reservation, size, **blobs):
    """Ask for a size. Return why it is refused, or "". A refusal must change nothing."""
    before = store.bytes, store.free_bytes, reservation.size
    try:
        store.grant(reservation, size, **blobs)
    except NoSpace as error:
        assert (store.bytes, store.free_bytes, reservation.size) == before
        return str(error).removeprefix(f"a file of size {size} does not fit: ")
    assert reservation.size == size
    return ""


# --- space ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("free_gib", "reserved_gib", "written_gib", "quota_gib"),
    [(40, 0, 0, 10), (40, 8, 0, 10), (36, 8, 4, 10), (32, 8, 8, 10), (64, 0, 0, 16), (900, 0, 0, 16)],
)
def test_the_default_quota_is_a_quarter_of_what_would_be_free_without_files(
    tmp_path, monkeypatch, free_gib, reserved_gib, written_gib, quota_gib
):
    monkeypatch.setattr("storage.system.disk_space", lambda _: DiskSpace(1000 * GIB, free_gib * GIB))
    store = BlobStore(tmp_path, None)
    store.count(Reservation(), reserved_gib * GIB, written_gib * GIB)
    assert store.bytes_max == quota_gib * GIB


@pytest.mark.parametrize(
    ("bytes_max", "others", "had", "size", "expected"),
    [
        (100, 60, 0, 40, ""),
        (100, 60, 0, 41, "--files-max is 100 bytes, and other files and uploads take 60"),
        (100, 60, 30, 40, ""),
        (100, 60, 30, 41, "--files-max is 100 bytes, and other files and uploads take 60"),
        pytest.param(100, 200, 30, 30, "", id="a lowered quota lets a file keep its size"),
        (None, 0, 0, 2500, ""),
        (None, 0, 0, 2501, "--files-max is 2500 bytes, and other files and uploads take 0"),
    ],
)
def test_a_reservation_grows_only_within_the_quota(store_on, bytes_max, others, had, size, expected):
    store, reservation = store_on(SMALL, bytes_max), Reservation()
    store.count(Reservation(), others, 0)
    store.count(reservation, had, 0)
    assert refusal(store, reservation, size) == expected


BYTES_KEPT = "the disk is nearly full, and 500 bytes must stay free"
INODES_KEPT = "the disk is nearly full, and 50 inodes must stay free"


@pytest.mark.parametrize(
    ("disk", "size", "blobs", "expected"),
    [
        (SMALL._replace(free_bytes=630), 100, 1, ""),
        (SMALL._replace(free_bytes=630), 101, 1, BYTES_KEPT),
        (SMALL._replace(free_bytes=630), 71, 2, BYTES_KEPT),
        (SMALL._replace(free_inodes=58), 1, 2, ""),
        (SMALL._replace(free_inodes=57), 1, 2, INODES_KEPT),
        (SMALL._replace(inodes=0, free_inodes=0), 1, 1, ""),
        (HUGE._replace(free_bytes=GIB + 31, free_inodes=10_004), 1, 1, ""),
        (HUGE, FILE_BYTES_MAX, 1, ""),
        (HUGE, FILE_BYTES_MAX + 1, 1, f"a file can have at most {FILE_BYTES_MAX} bytes"),
    ],
)
def test_a_reservation_leaves_the_disk_its_reserve(store_on, disk, size, blobs, expected):
    assert refusal(store_on(disk), Reservation(), size, blobs=blobs) == expected


@pytest.mark.parametrize(
    ("event", "reserved", "empty", "room"),
    [
        pytest.param(lambda store, r: store.count(r, 100, 0), 100, 100, 9340, id="nothing is written"),
        pytest.param(lambda store, r: store.count(r, 100, 40), 100, 60, 9410, id="a part is written"),
        pytest.param(lambda store, r: store.count(r, 100, 140), 100, 0, 9470, id="more is written"),
        pytest.param(lambda store, r: store.count(r, 100, 40, 2), 100, 60, 9350, id="a batch goes on"),
        pytest.param(lambda store, r: store.grant(r, 150), 150, 150, 9290, id="it grows"),
        pytest.param(lambda store, r: store.release(r), 0, 0, 9470, id="it is released"),
    ],
)
def test_a_reservation_takes_room_until_the_disk_counts_it(store_on, event, reserved, empty, room):
    """`room` is the largest file that fits beside it. The disk's own figures stay the same here."""
    store, reservation = store_on(SMALL), Reservation()
    store.grant(reservation, 100)
    event(store, reservation)
    assert (store.bytes, store.free_bytes, store.kept_free_bytes) == (reserved, 10_000 - empty, 500)
    assert [refusal(store, Reservation(), size) for size in (room + 1, room)] == [BYTES_KEPT, ""]


def test_a_growing_file_needs_room_only_for_what_it_has_not_written(store_on):
    store, reservation = store_on(SMALL._replace(free_bytes=630)), Reservation()
    store.count(reservation, 100, 40, 1)
    assert [refusal(store, reservation, size) for size in (141, 140)] == [BYTES_KEPT, ""]
    assert reservation == Reservation(size=140, empty=100, new_blobs=1)


@pytest.mark.parametrize(
    ("disk", "expected"),
    [
        (SMALL._replace(free_bytes=530, free_inodes=54), ""),
        (SMALL._replace(free_bytes=529), "the disk is short of bytes: 529 of 10,000 are free"),
        (SMALL._replace(free_inodes=53), "the disk is short of inodes: 53 of 1,000 are free"),
        (SMALL._replace(inodes=0, free_inodes=0), ""),
        (DiskSpace(), ""),
    ],
)
def test_a_shortage_is_what_the_disk_lacks_for_one_more_file(store_on, disk, expected):
    assert store_on(disk).shortage() == expected


@pytest.mark.parametrize(
    ("disk", "bytes_max", "largest"),
    [
        (SMALL, 100, 100),
        (SMALL._replace(free_bytes=0), 2**60, 9500),
        (DiskSpace(), 100, 100),
        (HUGE, 2**60, FILE_BYTES_MAX),
    ],
)
def test_a_file_could_fit_if_an_empty_store_on_an_empty_disk_had_room(store_on, disk, bytes_max, largest):
    store = store_on(disk, bytes_max)
    store.count(Reservation(), 100, 0)
    assert (store.could_fit(largest), store.could_fit(largest + 1)) == (True, False)


@pytest.mark.parametrize(("answering", "free_bytes"), [(["data/files", "data"], 1), (["data"], 2), ([], 0)])
def test_the_disk_is_that_of_the_files_or_else_of_their_parent(tmp_path, monkeypatch, answering, free_bytes):
    def disk_space(path):
        if path not in [tmp_path / name for name in answering]:
            raise FileNotFoundError(path)
        return DiskSpace(9, 1 if path.name == "files" else 2)

    monkeypatch.setattr("storage.system.disk_space", disk_space)
    assert BlobStore(tmp_path / "data", None).free_bytes == free_bytes


# --- folders --------------------------------------------------------------------------------------------


def test_a_folder_that_cannot_be_written_is_named(tmp_path):
    assert BlobStore(tmp_path, None).error == ""
    assert BlobStore(tmp_path / "gone", None).error.startswith(f"cannot write to {tmp_path / 'gone'};")


def test_the_next_run_finds_the_folders_in_a_data_directory(tmp_path):
    with closing(BlobStore(tmp_path, None)) as store:
        made = [(kind, store.new_folder(kind)) for kind in ("abc", "abc", "upload")]
        for path in (*(path for _, path in made), tmp_path / "files" / "not-ours"):
            path.mkdir(parents=True)
    assert sorted(BlobStore(tmp_path, None).open()) == sorted(made)


def test_a_temporary_folder_lasts_from_the_first_file_to_the_close(temporary):
    with closing(BlobStore(None, None)) as store:
        assert store.bytes_max == TEMPORARY_BYTES_MAX
        assert list(temporary.iterdir()) == []
        parents = [store.new_folder("abc").parent for _ in range(2)]
        assert parents == list(temporary.iterdir()) * 2
    assert list(temporary.iterdir()) == []
    store.close()


def test_a_start_deletes_only_the_temporary_folders_of_killed_nodes(temporary):
    killed, starting, foreign = (temporary / name for name in ("dayfly-files-a", "dayfly-files-b", "other"))
    for folder in (killed, starting, foreign):
        folder.mkdir()
    for folder in (killed, foreign):
        (folder / "locked").touch()
    with closing(BlobStore(None, None)) as running:
        in_use = running.new_folder("abc").parent
        assert (in_use / "locked").exists()
        assert BlobStore(None, None).open() == []
        assert set(temporary.iterdir()) == {starting, foreign, in_use}
