"""The quota for files."""

import pytest

from storage.files.blob_store import GIB, BlobStore, Reservation
from storage.system import DiskSpace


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
