"""The control for all tests with a power cut: the cut must lose what was not synced, and only that."""

import os

import pytest

from tests.mounts import loop_disk


@pytest.mark.parametrize("commit", [True, False])
def test_a_cut_loses_unsynced_data_and_keeps_synced_data(tmp_path, commit):
    with loop_disk(tmp_path) as disk:
        (disk.path / "unsynced").touch()
        disk.settle()
        for _ in range(2):
            with (disk.path / "synced").open("ab", buffering=0) as file:
                file.write(b"safe")
                os.fsync(file.fileno())
            with (disk.path / "unsynced").open("ab") as file:
                file.write(b"lost")
            disk.cut(commit=commit)
            assert (disk.path / "unsynced").read_bytes() == b""
        assert (disk.path / "synced").read_bytes() == b"safe" * 2
