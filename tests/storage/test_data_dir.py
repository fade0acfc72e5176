"""Test the data directory: only one process can use it, only its owner can read it, and errors are clear."""

import os
import sqlite3
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from storage import StoreUnusable, open_store, write_peers
from tests.mounts import mounted
from tests.storage.journals import ROOT, T0, TTL_MS, add, damage, held, make_record, open_journal

OPEN = """
import sys
from pathlib import Path
from storage import StoreUnusable, open_store
try:
    open_store(86_400_000, None, Path(sys.argv[1]), 1_800_000_000_000)
except StoreUnusable as exc:
    sys.exit(str(exc))
print("open", flush=True)
sys.stdin.read()
"""


def command(path: Path) -> list[str]:
    return [sys.executable, "-c", OPEN, str(path)]


def test_a_new_directory_is_private(tmp_path: Path) -> None:
    """Missing parent directories are created too. Other users of the machine cannot read the records."""
    path = tmp_path / "a" / "b c?#%"
    with closing(open_journal(path)) as store:
        add(store, make_record(1))
        assert path.stat().st_mode & 0o777 == 0o700
        assert sorted(p.name for p in path.iterdir()) == [
            "dayfly.lock",
            "journal.sqlite",
            "journal.sqlite-wal",
        ]
    with closing(open_journal(path)) as store:
        assert held(store) == [make_record(1)]


def test_files_are_private_even_in_a_shared_directory(tmp_path: Path) -> None:
    """In a directory that others can read, the node makes its own files private, including those that were
    there before.
    """
    tmp_path.chmod(0o755)

    def modes() -> dict[str, int]:
        return {p.name: p.stat().st_mode & 0o777 for p in tmp_path.iterdir()}

    for content in (None, None, b"damaged"):
        if content:
            (tmp_path / "journal.sqlite").write_bytes(content)
        with closing(open_journal(tmp_path)) as store:
            add(store, make_record(1))
            write_peers(tmp_path / "peers.json", ["127.0.0.1:1"])
            assert set(modes().values()) == {0o600}
            assert "journal.sqlite-wal" in modes()
        (tmp_path / "journal.sqlite").chmod(0o644)
    assert len(modes()) == 5


def test_only_the_nodes_own_unfinished_files_are_removed(tmp_path: Path) -> None:
    """Files of other programs stay, even if their names look similar."""
    ours = ["journal.sqlite.partial", "journal.sqlite.partial-wal", "peers.json.partial"]
    ours += ["journal-restored.sqlite.partial", "journal-restored.sqlite.partial-journal"]
    others = ["film.partial", "film.partial.1", "journal.sqlite.partial.mine"]
    for name in ours + others:
        (tmp_path / name).write_text(name)
    open_journal(tmp_path).close()
    left = {p.name for p in tmp_path.iterdir()}
    assert left == {*others, "dayfly.lock", "journal.sqlite"}


def test_symbolic_links_are_not_followed(tmp_path: Path) -> None:
    """Otherwise somebody who can create a link in the directory could make the node overwrite any
    other file.
    """
    path, victim = tmp_path / "data", tmp_path / "victim"
    path.mkdir()
    victim.write_text("mine")
    for name in ("journal.sqlite.partial", "peers.json.partial"):
        (path / name).symlink_to(victim)
    with closing(open_journal(path)):
        (path / "peers.json.partial").symlink_to(victim)
        write_peers(path / "peers.json", ["127.0.0.1:1"])
    (path / "dayfly.lock").unlink()
    (path / "dayfly.lock").symlink_to(victim)
    with pytest.raises(StoreUnusable, match=r"a file in the directory is a symbolic link; .*lock"):
        open_journal(path)
    assert victim.read_text() == "mine"


@pytest.mark.heavy
def test_a_second_process_is_refused(tmp_path: Path) -> None:
    """The error names the directory and the other process. When that process is killed, the directory is free
    again.
    """
    with subprocess.Popen(command(tmp_path), cwd=ROOT, stdin=-1, stdout=-1, text=True) as first:
        assert first.stdout is not None
        assert first.stdout.readline() == "open\n"
        second = subprocess.run(command(tmp_path), cwd=ROOT, capture_output=True, text=True, timeout=60)
        assert second.returncode == 1
        assert second.stderr == (
            f"the data directory {tmp_path} is in use by process {first.pid}; "
            "each node needs its own directory\n"
        )
        first.kill()
    open_journal(tmp_path).close()


def test_a_second_store_in_the_same_process_is_refused_too(tmp_path: Path) -> None:
    """A program that runs several nodes in one process could make this mistake."""
    met = pytest.raises(StoreUnusable, match=f"in use by process {os.getpid()}")
    with closing(open_journal(tmp_path)), met:
        open_journal(tmp_path)
    open_journal(tmp_path).close()


def test_a_directory_that_is_a_file_is_refused(tmp_path: Path) -> None:
    """The error names the path."""
    path = tmp_path / "file"
    path.write_text("x")
    for wrong in (path, path / "below"):
        with pytest.raises(StoreUnusable, match=f"{wrong} cannot be used: it is not a directory"):
            open_journal(wrong)
    assert path.read_text() == "x"


@pytest.mark.heavy
def test_a_directory_without_permission_is_refused() -> None:
    """The error names the user and the path. No file is created."""
    nobody = 65534
    # If the test runs as root, the process becomes another user after its imports. That user cannot enter
    # pytest's own directory, so the test uses another one.
    code = OPEN.replace("try:", f"import os; os.geteuid() or os.setuid({nobody})\ntry:", 1)
    with tempfile.TemporaryDirectory() as name:
        path = Path(name) / "data"
        path.mkdir()
        path.chmod(0o555)
        path.parent.chmod(0o755)
        done = subprocess.run(
            [sys.executable, "-c", code, str(path)], cwd=ROOT, capture_output=True, text=True, timeout=60
        )
        assert done.stderr == (
            f"the data directory {path} cannot be used: "
            f"user {os.geteuid() or nobody} cannot write to the directory; make this user its owner "
            f"({path}/dayfly.lock)\n"
        )
        assert list(path.iterdir()) == []


@pytest.fixture
def read_only(tmp_path: Path) -> Iterator[Path]:
    """Return a file system that has a journal and was then made read-only."""
    path = tmp_path / "disk"
    path.mkdir()
    with mounted(path):
        with closing(open_journal(path / "data")) as store:
            add(store, make_record(1))
        subprocess.run(["mount", "-o", "remount,ro", str(path)], check=True)
        yield path


def test_a_read_only_file_system_is_refused(read_only: Path) -> None:
    """The error is the same with and without a journal."""
    for path in (read_only / "data", read_only / "new"):
        with pytest.raises(StoreUnusable, match=f"{path} cannot be used: it is on a read-only file system"):
            open_journal(path)


def test_a_journal_of_a_later_version_is_left_alone(tmp_path: Path) -> None:
    """An old version must not change a file that it does not understand."""
    open_journal(tmp_path).close()
    with closing(sqlite3.connect(tmp_path / "journal.sqlite")) as file:
        (application,) = file.execute("PRAGMA application_id").fetchone()
        file.execute(f"PRAGMA application_id = {application + 2}")
        file.execute("PRAGMA user_version = 3")
    before = (tmp_path / "journal.sqlite").read_bytes()
    with pytest.raises(StoreUnusable, match=r"schema version 3, .* reads versions up to 2") as error:
        open_journal(tmp_path)
    assert str(tmp_path / "journal.sqlite") in str(error.value)
    assert (tmp_path / "journal.sqlite").read_bytes() == before


@pytest.mark.heavy
def test_a_locked_journal_is_not_reported_as_damaged(tmp_path: Path) -> None:
    """For example, somebody has opened the journal with the sqlite3 command. The error says that it is
    locked. Later the node can use it again.
    """
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(1))
    with closing(sqlite3.connect(tmp_path / "journal.sqlite")) as file:
        file.execute("BEGIN IMMEDIATE")
        # SQLite shares its locks within a process. So the node runs in another process here.
        done = subprocess.run(command(tmp_path), cwd=ROOT, capture_output=True, text=True, timeout=60)
        assert done.stderr == (f"the journal {tmp_path}/journal.sqlite cannot be used: database is locked\n")
    with closing(open_journal(tmp_path)) as store:
        assert held(store) == [make_record(1)]


LOOK = """
import sqlite3, sys
try:
    print(sqlite3.connect(sys.argv[1], timeout=0).execute("SELECT count(*) FROM record").fetchone())
except sqlite3.OperationalError as exc:
    print(exc)
"""


def seen_by_another_program(path: Path) -> str:
    """Let another process read a journal, and return its output."""
    look = [sys.executable, "-c", LOOK, str(path / "journal.sqlite")]
    return subprocess.run(look, capture_output=True, text=True, timeout=60, check=True).stdout.strip()


@pytest.mark.heavy
@pytest.mark.parametrize("damaged", [False, True])
def test_no_other_program_can_open_the_journal(tmp_path: Path, damaged: bool) -> None:
    """If another program could open the journal, SQLite would delete the log when that program closes it. The
    node would then write into a deleted file.
    """
    with closing(open_journal(tmp_path)) as store:
        add(store, make_record(1))
    if damaged:
        damage(tmp_path / "journal.sqlite")
    with closing(open_journal(tmp_path)) as store:
        assert seen_by_another_program(tmp_path) == "database is locked"
        add(store, make_record(2))
        assert seen_by_another_program(tmp_path) == "database is locked"
        assert (tmp_path / "journal.sqlite-wal").exists()
    assert seen_by_another_program(tmp_path) == "(2,)"


def test_a_relative_path_keeps_its_meaning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the process changes its working directory, the data directory stays the same."""
    monkeypatch.chdir(tmp_path)
    with closing(open_store(TTL_MS, None, Path("data"), T0)) as store:
        monkeypatch.chdir("/")
        store.add(make_record(1), T0)
    with closing(open_journal(tmp_path / "data")) as store:
        assert held(store) == [make_record(1)]
