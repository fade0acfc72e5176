"""What an inbox has saved, in SQLite. It lies outside the folder, which holds nothing but the files."""

import hashlib
import os
import sqlite3
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from dayfly.cli.folders.saving import folded
from node.settings.folders import state_folder

VERSION = 1

_SCHEMA = f"""
BEGIN;
CREATE TABLE saved (
    name TEXT PRIMARY KEY, folded TEXT NOT NULL, wanted TEXT NOT NULL, number INTEGER NOT NULL,
    entry BLOB NOT NULL
);
CREATE INDEX saved_by_path ON saved (folded);
CREATE INDEX saved_by_number ON saved (wanted, number);
CREATE TABLE begun (name TEXT PRIMARY KEY, entry BLOB NOT NULL);
PRAGMA user_version = {VERSION};
COMMIT;
"""


class Saved(msgspec.Struct, frozen=True):
    """The newest version of a name that has been in the folder.

    Attributes:
        until_ms: when the last known version expires. Until then, a node can offer one again.
        path: below the folder. It is `wanted` with `number` in it.
        ours: False if the user's file had these bytes already. It is never replaced.
    """

    name: str
    id: str
    time_stamp: int
    digest: str
    until_ms: int
    size: int
    sha256: str
    wanted: str
    number: int
    path: str
    ours: bool


class Begun(msgspec.Struct, frozen=True):
    """A download to the hidden path `stage`. `renaming` is set once only the rename remains."""

    name: str
    stage: str
    sha256: str
    renaming: Saved | None = None


class Folder(msgspec.Struct, frozen=True):
    """The folder that the entries describe. See `inbox_place`.

    Attributes:
        earlier: the mark of the folder that this one replaced, which may be moved back.
    """

    mark: str
    mount_depth: int
    earlier: str
    version: int = 1


def state_path(root: Path) -> Path:
    """Return where the state of an inbox is kept. `root` is resolved."""
    key = hashlib.sha256(os.fsencode(os.path.normcase(root))).hexdigest()[:16]
    return state_folder() / "inboxes" / key / "state.sqlite"


class InboxState:
    """The tables of one inbox. They are not thread-safe, and every method may raise sqlite3.Error."""

    def __init__(self, path: Path) -> None:
        self._db = sqlite3.connect(path, check_same_thread=False)
        try:
            (version,) = self._db.execute("PRAGMA user_version").fetchone()
            if version > VERSION:
                raise sqlite3.NotSupportedError(f"it has version {version}, from a later release of Dayfly")
            self._db.executescript("PRAGMA journal_mode = WAL")
            if not version:
                self._db.executescript(_SCHEMA)
            # A stored state of this version may lack this table.
            self._db.execute(
                "CREATE TABLE IF NOT EXISTS folder (id INTEGER PRIMARY KEY, entry BLOB NOT NULL)"
            )
        except BaseException:
            self._db.close()
            raise

    def close(self) -> None:
        self._db.close()

    @contextmanager
    def transaction(self, *, sync: bool = True) -> Generator[None]:
        """Commit the changes inside at once. An inner transaction is part of the outer one.

        Without `sync`, a power cut can undo the commit. That suits what the next start would find out again.
        """
        if self._db.in_transaction:
            yield
            return
        self._db.execute(f"PRAGMA synchronous = {'FULL' if sync else 'NORMAL'}")
        with self._db:
            self._db.execute("BEGIN IMMEDIATE")
            yield

    def folder(self) -> Folder | None:
        row = self._db.execute("SELECT entry FROM folder").fetchone()
        return msgspec.json.decode(row[0], type=Folder) if row else None

    def set_folder(self, folder: Folder) -> None:
        with self.transaction():
            self._db.execute("REPLACE INTO folder VALUES (1, ?)", (msgspec.json.encode(folder),))

    def saved(self, name: str) -> Saved | None:
        return next(iter(self._saved("SELECT entry FROM saved WHERE name = ?", name)), None)

    def all_saved(self) -> list[Saved]:
        return self._saved("SELECT entry FROM saved")

    def saved_at(self, path: str) -> list[Saved]:
        """Return the entries at this path, and at those that macOS and Windows take for the same."""
        return self._saved("SELECT entry FROM saved WHERE folded = ?", folded(path))

    def last_number(self, wanted: str) -> int:
        return (
            self._db.execute("SELECT max(number) FROM saved WHERE wanted = ?", (wanted,)).fetchone()[0] or 1
        )

    def save(self, saved: Saved) -> None:
        row = saved.name, folded(saved.path), saved.wanted, saved.number, msgspec.json.encode(saved)
        with self.transaction():
            self._db.execute("REPLACE INTO saved VALUES (?, ?, ?, ?, ?)", row)

    def forget(self, names: list[str]) -> None:
        with self.transaction():
            self._db.executemany("DELETE FROM saved WHERE name = ?", zip(names))

    def begun(self, name: str) -> Begun | None:
        row = self._db.execute("SELECT entry FROM begun WHERE name = ?", (name,)).fetchone()
        return msgspec.json.decode(row[0], type=Begun) if row else None

    def begun_names(self) -> list[str]:
        return [name for (name,) in self._db.execute("SELECT name FROM begun")]

    def begin(self, begun: Begun) -> None:
        with self.transaction():
            self._db.execute("REPLACE INTO begun VALUES (?, ?)", (begun.name, msgspec.json.encode(begun)))

    def end(self, name: str) -> None:
        with self.transaction():
            self._db.execute("DELETE FROM begun WHERE name = ?", (name,))

    def _saved(self, query: str, *values: str) -> list[Saved]:
        return [msgspec.json.decode(entry, type=Saved) for (entry,) in self._db.execute(query, values)]
