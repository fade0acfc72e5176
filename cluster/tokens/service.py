"""`node.tokens`: look up, add and revoke named tokens."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

import trio

from cluster.tokens.entry import Entry


class TableError(Exception):
    """A change is refused. The message is for users."""


class NoTableError(TableError):
    """The node has no cluster key."""


class TableFullError(TableError):
    pass


@dataclass(frozen=True, slots=True)
class Confirmation:
    """How far a change has come. The tuples hold names of nodes.

    Attributes:
        confirmed: these have applied it, and saved it if they have a data directory. Includes this node.
        unconfirmed: these did not answer in time, are stopped or lost, or could not save it.
        unable: these run a release without named tokens.
        open: these let clients without credentials read or post.
        saved: whether at least one disk has it.
        has_disk: whether any node that answered has a data directory.
        count: how many entries were added or revoked.
    """

    confirmed: tuple[str, ...] = ()
    unconfirmed: tuple[str, ...] = ()
    unable: tuple[str, ...] = ()
    open: tuple[str, ...] = ()
    saved: bool = False
    has_disk: bool = False
    count: int = 0


class Tokens:
    def __init__(self, name: str, *, has_key: bool) -> None:
        self._name = name
        self.has_table = has_key
        self._table: dict[bytes, Entry] = {}
        self._local: dict[bytes, Entry] = {}
        self._listeners: list[Callable[[Sequence[Entry]], None]] = []

    @property
    def is_ready(self) -> bool:
        """False while a starting node may still lack revocations. Named tokens then get 503."""
        return True

    def get(self, key: bytes) -> Entry | None:
        """Also returns revoked and expired entries: check `Entry.is_valid`."""
        entry = self._table.get(key)
        return entry if entry is not None and entry.revoked else self._local.get(key, entry)

    def entries(self) -> list[Entry]:
        """All entries, also local, revoked and expired ones, by name and age."""
        found = filter(None, map(self.get, self._table.keys() | self._local.keys()))
        return sorted(found, key=lambda entry: (entry.name, entry.created_ms, entry.key))

    def named(self, name: str) -> list[Entry]:
        """The entries of this name that are not revoked."""
        return [entry for entry in self.entries() if entry.name == name and not entry.revoked]

    def anonymous(self) -> Sequence[Entry]:
        """The anonymous entries that are not revoked. Cheap enough for each request."""
        return [entry for entry in self.entries() if entry.anonymous and not entry.revoked]

    def is_local(self, key: bytes) -> bool:
        return key in self._local

    def on_revoked(self, listener: Callable[[Sequence[Entry]], None]) -> None:
        """Call `listener` with the old entries whose rights have just ended: revoked on any node, or removed
        or changed by `set_local`. It must not block. Expiry is not reported.
        """
        self._listeners.append(listener)

    def set_local(self, entries: Iterable[Entry]) -> None:
        """Replace the entries that hold on this node only. They need no cluster key."""
        before, self._local = self._local, {entry.key: entry for entry in entries}
        self._tell([entry for key, entry in before.items() if self._local.get(key) != entry])

    async def add(self, entry: Entry) -> Confirmation:
        """Raises TableError."""
        self._require_table()
        self._table.setdefault(entry.key, entry)
        await trio.lowlevel.checkpoint()
        return Confirmation((self._name,), count=1)

    async def revoke(self, name: str) -> Confirmation:
        """Revoke all entries of this name. Repeating it asks for confirmations again. Raises TableError."""
        self._require_table()
        ended = self.named(name)
        self._table |= {entry.key: replace(entry, revoked=True) for entry in ended}
        self._tell(ended)
        await trio.lowlevel.checkpoint()
        return Confirmation((self._name,), count=len(ended))

    def _require_table(self) -> None:
        if not self.has_table:
            raise NoTableError(
                "named tokens need a cluster key, or anybody could join as a peer and add one; "
                "run `dayfly init`, or start the node with --key-file"
            )

    def _tell(self, ended: Sequence[Entry]) -> None:
        for listener in self._listeners if ended else ():
            listener(ended)
