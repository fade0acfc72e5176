"""Paths, names and modes of the files of a folder."""

import hashlib
import os

import pytest

from dayfly.cli.folders.paths import attributes_for, path_of, portable_parts
from dayfly.cli.folders.saving import id_parts, save_under
from dayfly.client import Client, FileView
from node.names.shortened import name_for


def test_a_long_path_gets_a_valid_name_from_which_it_is_restored():
    paths = [f"p/{'папка 1%20/' * 22}отчёт{end}" for end in ("1.pdf", "2.pdf", " ")]
    names = [name_for(path) for path in paths]
    assert len(set(names)) == 3
    for name, path in zip(names, paths, strict=True):
        assert len(name.encode()) <= 256
        assert id_parts(name)[0] == "p"
        assert path_of(name, attributes_for(path)) == path
    assert path_of("other/x", attributes_for(paths[0])) == "other/x"
    assert (name_for("p/a b"), attributes_for("p/a b")) == ("p/a b", {})


def test_parts_lose_their_marks_and_stay_distinct():
    parts = portable_parts(["\u200fא.txt", "a.txt", "\u200ea.txt", "я" * 200])
    assert (parts["\u200fא.txt"], parts["a.txt"], len(set(parts.values()))) == ("א.txt", "a.txt", 4)
    assert id_parts("/".join(parts.values()))


@pytest.mark.parametrize(("mode", "result"), [(0o400, 0o400), (0o6775, 0o775)])
def test_a_saved_file_is_never_more_open_than_its_mode(tmp_path, monkeypatch, mode, result):
    seen = []
    monkeypatch.setattr("storage.system.lock", lambda fd: seen.append(os.fstat(fd).st_mode & 0o7077))
    empty = FileView("a", "a", 0, "text/plain", hashlib.sha256().hexdigest(), 0, 0, 1, 1)
    status = save_under(Client("127.0.0.1:1"), empty, tmp_path, "a", mode=mode, mtime_ms=1500).stat()
    assert (status.st_mode & 0o7777, status.st_mtime, seen[0] & ~result) == (result, 1.5, 0)
