"""A new folder is synced into its parent, or a power cut could take it with all that is in it."""

import errno

import pytest

from storage import system
from storage.data_dir import DataDir
from storage.files import Blob, Spool, save_whole
from validator.manifest import Manifest

EMPTY = Manifest("", 0, "", "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855")


@pytest.fixture
def synced(monkeypatch):
    paths = []
    monkeypatch.setattr(system, "sync_directory", paths.append)
    return paths


def test_a_data_directory_and_its_new_parents_are_synced_once(tmp_path, synced):
    for _ in range(2):
        DataDir(tmp_path / "a" / "data").release()
    assert synced == [tmp_path, tmp_path / "a"]


def test_a_parent_that_cannot_be_synced_fails_no_start(tmp_path, monkeypatch):
    def refuse(path):
        raise OSError(errno.EACCES, "it can be entered, but not read")

    monkeypatch.setattr(system, "sync_directory", refuse)
    DataDir(tmp_path / "data").release()
    assert (tmp_path / "data").is_dir()


@pytest.mark.parametrize(
    "write",
    [
        lambda folder: Spool(folder).create(),
        lambda folder: Blob(folder, EMPTY).write_chunk(0, b""),
        lambda folder: save_whole([(folder, b"")]),
    ],
    ids=["upload", "copy", "batch"],
)
def test_the_folder_of_files_is_synced_however_the_first_file_comes(tmp_path, synced, write):
    write(tmp_path / "files" / "first")
    assert tmp_path in synced
