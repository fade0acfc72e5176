"""Files, names and TLS keys on other systems: simulated for macOS, and under Wine for Windows."""

import errno
import fcntl
import os
import ssl
import sys
import tempfile
from contextlib import closing
from pathlib import Path, PureWindowsPath

import pytest

from cluster.keys.certificate import ENTROPY_BYTES, Authority
from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from cluster.system import load_certificate
from dayfly.client.files.download import destination
from node.inputs.names import safe_name, windows_name
from storage import system
from storage.data_dir import replace_file
from storage.files.blob import save, write_at
from storage.journal.file import _connect, create_journal
from tests.platforms.windows_files import CHECKS, chunks_arrive_in_any_order

F_FULLFSYNC = 51


@pytest.mark.parametrize(
    ("name", "saved"),
    [
        ("C:run.bat", "C_run.bat"),
        ("a.txt:hidden", "a.txt_hidden"),
        ('<a>"b"|?*', "_a__b____"),
        ("NUL", "_NUL"),
        ("nul .tar.gz", "_nul .tar.gz"),
        ("COM¹.txt", "_COM¹.txt"),
        ("conout$", "_conout$"),
        ("NUL.", "_NUL_"),
        ("run.bat.", "run.bat_"),
        ("run.bat ", "run.bat_"),
        ("CON." + "x" * 251, "_CON." + "x" * 250),
        ("console.log", "console.log"),
        ("COM10", "COM10"),
        ("Ελλάδα 1.jpg", "Ελλάδα 1.jpg"),
    ],
)
def test_a_name_stays_inside_the_folder_on_windows_and_as_it_is_on_linux(name, saved, tmp_path):
    assert windows_name(safe_name(name)) == saved
    assert PureWindowsPath("D:/downloads", saved).parent == PureWindowsPath("D:/downloads")
    assert destination(tmp_path, name) == tmp_path / name


@pytest.fixture
def flushes(monkeypatch):
    """Act as macOS, and list how each flush was done."""
    calls = []
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda fd, command: calls.append(command))
    monkeypatch.setattr(os, "fsync", lambda fd: calls.append("fsync"))
    monkeypatch.delattr(os, "fdatasync")
    return calls


def test_macos_empties_the_cache_of_the_drive(flushes, tmp_path):
    replace_file(tmp_path / "a", b"a")  # the file and its folder
    create_journal(tmp_path / "journal", [])  # the same
    save(tmp_path / "a")
    assert flushes == [F_FULLFSYNC] * 5
    with closing(_connect(tmp_path / "journal")) as connection:
        assert connection.execute("PRAGMA fullfsync").fetchone() == (1,)


def test_macos_falls_back_to_fsync_but_hides_no_disk_error(flushes, monkeypatch, tmp_path):
    codes = [errno.ENOTSUP, errno.EIO]

    def refuse(fd, command):
        raise OSError(codes.pop(0), "refused")

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    write_at(tmp_path / "a", 0, b"a")
    save(tmp_path / "a")
    with pytest.raises(OSError, match="refused"):
        save(tmp_path / "a")
    assert flushes == ["fsync"]


def test_a_blob_is_recovered_without_the_names_that_only_save_time(monkeypatch, tmp_path):
    monkeypatch.delattr(os, "SEEK_DATA", raising=False)
    monkeypatch.delattr(os, "fdatasync")
    chunks_arrive_in_any_order(tmp_path)


def test_a_file_that_stays_busy_is_reported(monkeypatch, tmp_path):
    tries = []

    def busy(source, target):
        tries.append(target)
        raise PermissionError(errno.EACCES, "busy")

    monkeypatch.setattr(system, "_BUSY_PAUSES_S", (0, 0))
    monkeypatch.setattr(os, "replace", busy)
    with pytest.raises(PermissionError):
        replace_file(tmp_path / "a", b"a")
    assert (len(tries), list(tmp_path.iterdir())) == (3, [])


def test_without_dev_fd_the_tls_key_is_on_the_disk_only_briefly_and_encrypted(monkeypatch, tmp_path):
    seen = []

    class Spy(ssl.SSLContext):
        def load_cert_chain(self, path, password):
            seen.append(Path(path).read_bytes())
            super().load_cert_chain(path, password=password)

    issued = Authority(ClusterKey(bytes(SECRET_BYTES)), "c").issue(10**12, os.urandom(ENTROPY_BYTES))
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    load_certificate(Spy(ssl.PROTOCOL_TLS_SERVER), *issued)
    assert b"BEGIN ENCRYPTED PRIVATE KEY" in seen[0]
    assert b"BEGIN PRIVATE KEY" not in seen[0]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.heavy
def test_storage_on_windows(wine):
    done = wine.python(Path(__file__).with_name("windows_files.py"), typed=b"piped\r\n")
    assert done.stdout.decode().split() == [check.__name__ for check in CHECKS]
