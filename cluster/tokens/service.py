"""`node.tokens`: look up, add and revoke named tokens. It drives the engine's `Exchange`."""

import itertools
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Protocol

import structlog
import trio

from cluster.config import ClusterConfig
from cluster.engine.engine import Engine
from cluster.protocol import engine_io as io
from cluster.protocol.messages import POLL_KEYS_MAX, TokenAnswer
from cluster.saving import Saver
from cluster.status import PeerView
from cluster.tokens.confirmation import Confirmation, is_complete, old_nodes, summarise
from cluster.tokens.entry import Entry
from cluster.tokens.polls import NOT_SAVED
from cluster.tokens.table import ENTRIES_MAX
from eventbus.wakeup import Wakeup

__all__ = ["Confirmation", "Disk", "NoTableError", "TableError", "TableFullError", "Tokens"]

_log = structlog.get_logger("dayfly.cluster")

# A change waits so long for a starting node to become ready, and then so long for the answers.
READY_S, CONFIRM_S = 4.0, 4.0
# Readiness and lost links are noticed this late.
RECHECK_S = 0.05
SAVE_AGAIN_S = 5.0
LAST_SAVE_S = 2.0


class TableError(Exception):
    """A change is refused. The message is for users."""


class NoTableError(TableError):
    """The node has no cluster key."""


class TableFullError(TableError):
    pass


class Disk(Protocol):
    def read(self) -> Sequence[Entry]: ...

    def write(self, entries: Sequence[Entry], next_keys: Sequence[str] = ()) -> None:
        """`next_keys`: fingerprints of cluster keys under which the entries hold too. Raises OSError."""


class Tokens:
    def __init__(
        self,
        config: ClusterConfig,
        engine: Engine,
        feed: Callable[[io.Input], None],
        peers: Callable[[], list[PeerView]],
    ) -> None:
        self.has_table = bool(config.keys)
        self._engine = engine
        self._feed = feed
        self._peers = peers
        self._own_view = PeerView(engine.node_id.hex(), config.name, "", "", "up", access=config.access)
        self._table = engine.tokens.table
        self._polls = engine.tokens.polls
        self._local: dict[bytes, Entry] = {}
        self._table.local = self._local
        self._anonymous: Sequence[Entry] | None = None
        self._listeners: list[Callable[[Sequence[Entry]], None]] = []
        self._disk: Disk | None = None
        self._writing, self._written = threading.Lock(), 0
        self._saver = Saver(
            lambda why: _log.error("cannot save the tokens; a restart would undo changes", error=why)
        )
        self._news = Wakeup()
        self._numbers = itertools.count()
        self._running = False

    @property
    def is_ready(self) -> bool:
        """False while a starting node may still lack revocations. Named tokens then get 503."""
        return self._engine.tokens_ready or not self.has_table

    def get(self, key: bytes) -> Entry | None:
        """Also returns revoked and expired entries: check `Entry.is_valid`."""
        entry = self._table.get(key)
        return entry if entry is not None and entry.revoked else self._local.get(key, entry)

    def entries(self) -> list[Entry]:
        """All entries, also local, revoked and expired ones, by name and age."""
        return self._select(lambda _: True)

    def named(self, name: str) -> list[Entry]:
        """The entries of this name that are not revoked."""
        return self._select(lambda entry: entry.name == name and not entry.revoked)

    def anonymous(self) -> Sequence[Entry]:
        """The anonymous entries that are not revoked. Cheap enough for each request."""
        if self._anonymous is None:
            self._anonymous = self._select(lambda entry: entry.anonymous and not entry.revoked)
        return self._anonymous

    def is_local(self, key: bytes) -> bool:
        return key in self._local

    def _select(self, wanted: Callable[[Entry], bool]) -> list[Entry]:
        keys = {entry.key for entry in (*self._table, *self._local.values()) if wanted(entry)}
        found = filter(wanted, filter(None, map(self.get, keys)))
        return sorted(found, key=lambda entry: (entry.name, entry.created_ms, entry.key))

    def on_revoked(self, listener: Callable[[Sequence[Entry]], None]) -> None:
        """Call `listener` with the old entries whose rights have just ended: revoked on any node, or removed
        or changed by `set_local`. It must not block. Expiry is not reported.
        """
        self._listeners.append(listener)

    # --- changes ----------------------------------------------------------------------------------------

    def set_local(self, entries: Iterable[Entry]) -> None:
        """Replace the entries that hold on this node only. They need no cluster key."""
        local = {entry.key: entry for entry in entries}
        before = [entry for key in {**self._local, **local} if (entry := self.get(key))]
        self._table.local = self._local = local
        self._tell([entry for entry in before if self.get(entry.key) != entry])

    async def add(self, entry: Entry) -> Confirmation:
        """Raises TableError."""
        self._require_table()
        await self._wait_until_ready()
        held = self._table.get(entry.key)
        if held is not None and held != entry:
            raise TableError(f"this token is already in the table, as {held.name!r}; make a new one")
        if held is None and len(self._table) >= ENTRIES_MAX:
            raise TableFullError(
                f"the table has {ENTRIES_MAX:,} tokens, revoked ones included, and takes no more; "
                "list further ones in a --tokens-file"
            )
        self._feed(io.ChangeTokens([entry]))
        return await self._confirm([entry.key], revoked=False, count=1)

    async def revoke(self, name: str) -> Confirmation:
        """Revoke all entries of this name. Repeating it asks for confirmations again. Raises TableError."""
        self._require_table()
        count = self._revoke_known(name)
        await self._wait_until_ready()
        count += self._revoke_known(name)  # those that peers have brought meanwhile
        keys = [entry.key for entry in self._table if entry.name == name and entry.revoked]
        return await self._confirm(keys, revoked=True, count=count)

    def _revoke_known(self, name: str) -> int:
        shared = [
            replace(e, revoked=True, password_hash="")
            for e in self._table
            if e.name == name and not e.revoked
        ]
        # Of a local entry, peers learn only what they need to refuse it.
        local = [Entry(e.key, name, revoked=True) for e in self.named(name) if e.key in self._local]
        self._feed(io.ChangeTokens(shared + local))
        return len({entry.key for entry in shared + local})

    def _require_table(self) -> None:
        if not self.has_table:
            raise NoTableError(
                "named tokens need a cluster key, or anybody could join as a peer and add one; "
                "run `dayfly init`, or start the node with --key-file"
            )

    async def _wait_until_ready(self) -> None:
        with trio.move_on_after(READY_S):
            while self._running and not self.is_ready:
                await self._pause()

    async def _pause(self) -> None:
        with trio.move_on_after(RECHECK_S):
            await self._news.wait()

    async def _confirm(self, keys: Sequence[bytes], *, revoked: bool, count: int) -> Confirmation:
        numbers: list[int] = []
        for start in range(0, max(len(keys), 1), POLL_KEYS_MAX):
            numbers.append(next(self._numbers))
            self._feed(io.PollTokens(numbers[-1], keys[start : start + POLL_KEYS_MAX], revoked))
        if not self._running:
            await self._save()
        with trio.move_on_after(CONFIRM_S):
            while self._engine.may_miss_nodes or not is_complete(self._answers(numbers), *self._nodes()):
                await self._pause()
        cut_off = (
            self._engine.isolated or self._engine.may_miss_nodes or (self._running and not self.is_ready)
        )
        gone = self._engine.members.gone if self._engine.hyparview.partial else ()
        return summarise(self._answers(numbers), *self._nodes(), cut_off=cut_off, count=count, gone=gone)

    def _nodes(self) -> tuple[list[PeerView], set[str]]:
        views = [self._own_view, *self._peers()]
        return views, old_nodes(views, self._engine.roster)

    def _answers(self, numbers: Sequence[int]) -> dict[bytes, TokenAnswer]:
        """Return the worst answer of each node that has answered all these polls."""
        polls = [self._polls.answers(number) for number in numbers]
        return {
            node: max((poll[node] for poll in polls), key=lambda answer: answer.state == NOT_SAVED)
            for node in polls[0]
            if all(node in poll for poll in polls)
        }

    # --- for the node and the cluster service -----------------------------------------------------------

    def use_disk(self, disk: Disk) -> None:
        """Call this before `run`. Without a cluster key the disk is left alone."""
        if self.has_table:
            self._disk, self._anonymous = disk, None
            self._engine.tokens.restore(disk.read())

    def revoke_for_keys(self, names: Iterable[str], next_keys: Sequence[str]) -> None:
        """Revoke, and save the table as that of `next_keys` too. Blocks, so that no peer can add an entry
        before the caller has switched to those keys.
        """
        for name in names:
            self._revoke_known(name)
        if self._disk is not None and self._table:
            self._table.version += 1
            self._saver.changed.notify()
            with suppress(OSError):  # the saved table stays that of the old key, and is void under the new
                self._write(self._disk, self._table.version, list(self._table), next_keys)

    def keys_changed(self) -> None:
        """Save the table again, since the disk notes the keys that it belongs to."""
        if self._table:
            self._table.version += 1
            self._saver.changed.notify()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Save the table after each change, until cancelled."""
        self._running = True
        task_status.started()
        try:
            await self._saver.run(self._save, retry_s=SAVE_AGAIN_S)
        finally:
            self._running = False
            with trio.move_on_after(LAST_SAVE_S) as scope:
                scope.shield = True
                await self._save(report=False)

    def carry_out(self, effect: io.SaveTokens | io.TokensChanged) -> None:
        if isinstance(effect, io.SaveTokens):
            self._saver.changed.notify()
            return
        self._news.notify()
        if effect.entries:
            local = [self._local[e.key] for e in effect.entries if e.revoked and e.key in self._local]
            self._tell([entry for entry in (*effect.replaced, *local) if not entry.revoked])

    async def _save(self, *, report: bool = True) -> None:
        version = self._table.version
        if self._disk is None or version == self._polls.saved_version:
            return
        ok = await self._saver.write(partial(self._write, self._disk, version, list(self._table)))
        if report:
            self._feed(io.TokensSaved(version, ok=ok))

    def _write(self, disk: Disk, version: int, entries: Sequence[Entry], keys: Sequence[str] = ()) -> None:
        with self._writing:  # an abandoned thread may still run, or even start after a later one
            if version > self._written:
                disk.write(entries, keys)
                self._written = version

    def _tell(self, ended: Sequence[Entry]) -> None:
        self._anonymous = None
        for listener in self._listeners if ended else ():
            try:
                listener(ended)
            except Exception:  # the other listeners, the peers and the disk must still learn of it
                _log.exception("a listener for revocations failed")
