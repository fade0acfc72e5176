"""The folder and the state of an inbox, with crashes at chosen moments."""

import errno
import hashlib
import io
import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from dayfly.cli.folders import inbox_folder
from dayfly.cli.folders.group_sync import GroupSync
from dayfly.cli.folders.inbox_folder import InboxFolder
from dayfly.cli.folders.inbox_rules import Version, numbered
from dayfly.cli.folders.inbox_state import InboxState
from dayfly.cli.folders.saving import BadPath, path_parts, save_under
from dayfly.client import Client
from dayfly.client.files.download import part_path
from tests.mounts import mounted
from tests.processes import cluster

SAMPLE = Path(__file__).parents[3] / "releases/data/inbox-v1.sql"
DAY_MS = 86_400_000
GROUP = [f"file{number}" for number in range(20)]


def version(name, data, time_ms=1, wanted=None):
    sha256 = hashlib.sha256(data).hexdigest()
    return Version(
        name, time_ms, "d", f"{name}~{time_ms}", time_ms + DAY_MS, len(data), sha256, wanted or name
    )


def save(folder, version, data):
    (download,) = folder.begin([version])
    folder.download(None, download, data)
    return folder.place([download], GroupSync(folder.root, ()))[version]


class CrashError(Exception):
    pass


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Opens the inbox. In place of a file's view, `download` takes its bytes."""
    (root := tmp_path / "box").mkdir()
    monkeypatch.setattr(
        inbox_folder, "save_under", lambda _, file, root, name, **__: (root / name).write_bytes(file)
    )
    opened = []

    def start():
        opened.append(InboxFolder(root, InboxState(tmp_path / "state")))
        return opened[-1]

    yield start
    for folder in opened:
        folder.close()


@pytest.mark.parametrize("renamed", [False, True])
def test_a_crash_at_the_rename_neither_loses_nor_revives_a_file(start, monkeypatch, renamed):
    def crash(source, target):
        if renamed:
            os.replace(source, target)
            os.unlink(target)  # by the user, before the next start
        raise CrashError

    with monkeypatch.context() as patch, pytest.raises(CrashError):  # noqa: PT012
        patch.setattr("storage.system.replace", crash)
        save(start(), version("a", b"1"), b"1")
    folder = start()
    assert folder.needs(version("a", b"1")) is not renamed
    folder.discard_all_but(())
    assert os.listdir(folder.root) == []


def test_a_crash_within_a_group_leaves_each_file_saved_or_needed(start, monkeypatch):
    def crash_at_b(source, target):
        if target.name == "b":
            raise CrashError
        os.replace(source, target)

    folder, versions = start(), [version(name, b"1") for name in "abc"]
    for download in (downloads := folder.begin(versions)):
        folder.download(None, download, b"1")
    monkeypatch.setattr("storage.system.replace", crash_at_b)
    with pytest.raises(CrashError):
        folder.place(downloads, GroupSync(folder.root, ()))
    (folder.root / "a").unlink()
    folder = start()
    assert [folder.needs(each) for each in versions] == [False, True, True]
    folder.discard_all_but(())
    assert os.listdir(folder.root) == []


@pytest.fixture
def steps(monkeypatch):
    """Lists the syncs and renames in their order, on a disk that allows `syncfs`."""
    steps = []

    def rename(source, target):
        steps.append("rename")
        os.replace(source, target)

    monkeypatch.setattr("storage.system.can_syncfs", lambda _: True)
    monkeypatch.setattr("storage.system.syncfs", lambda _: steps.append("syncfs"))
    monkeypatch.setattr("storage.system.flush", lambda _: steps.append("file"))
    monkeypatch.setattr("storage.system.sync_directory", lambda _: steps.append("folder"))
    monkeypatch.setattr("storage.system.replace", rename)
    return steps


def save_group(folder, names, resumed=()):
    """Save the files as one group. Those in `resumed` were written before the group began."""
    downloads = folder.begin([version(name, b"1") for name in names])
    for download in downloads:
        if download.version.name in resumed:
            folder.download(None, download, b"1")
    with closing(folder.group_sync(downloads)) as group:
        for download in downloads:
            (folder.root / download.wanted).parent.mkdir(exist_ok=True)
            folder.download(None, download, b"1")
        return {each.name: result for each, result in folder.place(downloads, group).items()}


@pytest.mark.parametrize(
    ("names", "resumed", "before", "after"),
    [
        (GROUP, [], ["syncfs"], ["folder"]),
        ([f"{name}/a" for name in GROUP], [], ["syncfs"], ["syncfs"]),
        (GROUP, GROUP[:2], ["syncfs", "file", "file"], ["folder"]),
        (GROUP[:3], [], ["file"] * 3, ["folder"]),
    ],
    ids=["one folder", "many folders", "earlier downloads", "few files"],
)
def test_a_group_is_synced_together_before_any_file_has_its_name(start, steps, names, resumed, before, after):
    save_group(start(), names, resumed)
    assert steps == [*before, *["rename"] * len(names), *after]


def test_a_group_shares_a_sync_of_the_state_unless_a_rename_takes_the_path_of_another_file(start, steps):
    folder = start()
    downloads = folder.begin([version("a", b"1"), version("b", b"1"), version("c", b"1", wanted="a")])
    for download in downloads:
        folder.download(None, download, b"1")
    folder._state._db.set_trace_callback(lambda sql: sql.endswith("= FULL") and steps.append("state"))
    placed = folder.place(downloads, GroupSync(folder.root, ()))
    assert [each.saved.path for each in placed.values()] == ["a", "b", "a (2)"]
    assert steps[3:] == ["state", "rename", "rename", "state", "rename", "folder", "state"]


def test_a_file_that_resumes_a_partial_download_gets_a_sync_of_its_own(start, steps):
    """The group's sync could miss an error in writing the earlier bytes."""
    folder = start()
    (earlier,) = folder.begin([version(GROUP[0], b"1")])
    part_path(folder.root / earlier.begun.stage, earlier.begun.sha256).write_bytes(b"1")
    save_group(folder, GROUP)
    assert steps == ["syncfs", "file", *["rename"] * len(GROUP), "folder"]


def test_after_a_failed_sync_of_the_group_only_files_that_are_synced_get_their_names(
    start, steps, monkeypatch
):
    def fail(_):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    def fail_first(fd):
        steps.append("file")
        if len(steps) == 1:
            fail(fd)

    monkeypatch.setattr("storage.system.syncfs", fail)
    monkeypatch.setattr("storage.system.flush", fail_first)
    folder = start()
    assert save_group(folder, GROUP)[GROUP[0]].errno == errno.EIO
    assert steps == [*["file"] * len(GROUP), *["rename"] * (len(GROUP) - 1), "folder"]
    assert [name for name in GROUP if not (folder.root / name).exists()] == GROUP[:1]
    assert folder.needs(version(GROUP[0], b"1"))


@pytest.mark.heavy
def test_a_file_on_another_disk_gets_a_sync_of_its_own(start, steps):
    folder = start()
    (disk := folder.root / "disk").mkdir()
    with mounted(disk, "size=1m"):
        save_group(folder, [*GROUP, "disk/a"])
    assert steps == ["syncfs", "file", *["rename"] * (len(GROUP) + 1), "syncfs", "folder"]


@pytest.mark.parametrize("data", [b"1", b"2"])
def test_a_version_that_is_private_makes_the_saved_file_private(start, data):
    folder, private = start(), version("a", data, 2)._replace(mode=0o600)
    save(folder, version("a", b"1"), b"1")
    (folder.root / "a").chmod(0o644)
    if folder.needs(private):
        save(folder, private, data)
    assert (folder.root / "a").stat().st_mode & 0o777 == 0o600


def test_an_equal_file_of_the_user_is_not_doubled_and_never_replaced(start):
    folder = start()
    (folder.root / "a").write_bytes(b"1")
    assert not folder.needs(version("a", b"1"))
    assert save(folder, version("a", b"2", 2), b"2").saved.path == "a (2)"
    assert not folder.needs(version("a", b"1"))
    assert (folder.root / "a").read_bytes() == b"1"


def test_only_what_is_gone_everywhere_is_forgotten(start):
    folder = start()
    for name, time_ms in (("kept", 1), ("gone", 1), ("alive", DAY_MS)):
        save(folder, version(name, b"1", time_ms), b"1")
    for name in ("gone", "alive"):
        (folder.root / name).unlink()
    assert folder.prune(DAY_MS * 3 // 2) == 2
    assert not folder.needs(version("alive", b"1", DAY_MS))
    assert save(folder, version("kept", b"2", 2 * DAY_MS), b"2").saved.path == "kept"


def test_equal_names_cost_the_same_however_many_there_are(start):
    folder, statements, counts = start(), [], []
    folder._state._db.set_trace_callback(statements.append)
    for number in range(20):
        statements.clear()
        path = save(folder, version(str(number), b"1", wanted="a.tar.gz"), b"1").saved.path
        counts.append(len(statements))
    assert (path, counts[-1]) == ("a (20).tar.gz", counts[1])


def test_the_first_format_of_the_state_opens_and_a_later_one_is_refused(start, tmp_path):
    with closing(sqlite3.connect(tmp_path / "state")) as db:
        db.executescript(SAMPLE.read_text())
        folder = start()
        (folder.root / "a (2).txt").write_bytes(b"1")
        assert not folder.needs(version("deleted", b"1"))
        assert not folder.needs(version("renamed", b"1"))
        assert save(folder, version("a.txt", b"2", 2), b"2").saved.path == "a (2).txt"
        db.execute("PRAGMA user_version = 2")
    with pytest.raises(sqlite3.Error, match="later release"):
        start()


def test_a_number_fits_into_the_longest_name():
    assert numbered("a.b/" + "é" * 125 + ".txt", 2) == "a.b/" + "é" * 123 + " (2).txt"
    assert numbered(".profile", 2) == ".profile (2)"


@pytest.mark.parametrize(
    "name", ["/etc/x", "a/./b", "a/", "..\\x", "C:x", "a/C:x", "a/NUL.txt", "a/.. ", "x" * 256]
)
def test_paths_that_windows_would_misread_are_refused(name, monkeypatch):
    monkeypatch.setattr("storage.system.WINDOWS_NAMES", True)
    with pytest.raises(BadPath):
        path_parts(name)


@pytest.mark.heavy
def test_a_download_that_fills_the_disk_leaves_nothing(tmp_path):
    with cluster() as nodes, mounted(tmp_path, "size=1m"):
        client = Client(nodes.add(multicast=False).wait_ready().url)
        file = client.send(io.BytesIO(b"x" * (2 << 20)), id="big")
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            save_under(client, file, tmp_path, "a/b/big")
        assert (os.listdir(tmp_path), shutil.disk_usage(tmp_path).used) == ([], 0)
