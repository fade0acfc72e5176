"""Turn entries of the token table into grants."""

from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Final

from api.access.grant import Grant, minimal
from api.errors import Problem
from cluster.tokens.entry import Entry
from cluster.tokens.service import Tokens

GRANTS_KEPT: Final = 1024

# The expired token behind the session of the current request, if any. Browsers send their cookie unasked, so
# the token counts as refused only if the client cannot do without it.
EXPIRED_LOGIN: Final = ContextVar[Entry | None]("expired_login", default=None)


def not_ready() -> Problem:
    detail = "this node has not yet learned from its peers which tokens are valid; try again soon"
    return Problem("catching-up", detail, {"retry-after": "1"})


class NamedTokens:
    """Each lookup asks the table, so the cache never outlives a revocation.

    Args:
        on_use: gets the entry of each token that a client shows, and the time by which it is judged. It gets
            a valid token again and again while its request runs, and an expired one only when it is refused.
        on_cut: gets the same for each token whose running request has been ended.
    """

    def __init__(
        self,
        table: Tokens,
        wall_ms: Callable[[], int],
        on_use: Callable[[Entry, int], None],
        on_cut: Callable[[Entry, int], None],
    ) -> None:
        self._on_use = on_use
        self._on_cut = on_cut
        self.table = table
        self._wall_ms = wall_ms
        self._grants: dict[bytes, tuple[tuple[Entry, ...], Grant, Grant]] = {}

    def public(self, base: Grant) -> Grant:
        """Return `base`, the rights of everybody by the flags, with those of the anonymous entries."""
        entries = self.table.anonymous()
        if not entries or not self.table.is_usable:
            return base
        now_ms = self._wall_ms()
        valid = tuple(entry for entry in entries if entry.is_valid(now_ms))
        return self._grant(b"", valid, base) if valid else base

    def grant(self, entry: Entry, public: Grant) -> Grant | str:
        """Return the entry's rights joined with `public`, or why it has none."""
        if entry.revoked:
            return f"the token {entry.name!r} was revoked"
        self._on_use(entry, now_ms := self._wall_ms())
        if entry.is_expired(now_ms):
            return f"the token {entry.name!r} has expired"
        return self._grant(entry.key, (entry,), public)

    def note_refused_login(self) -> None:
        """Note that the client of the current request cannot go on without a login."""
        if (entry := EXPIRED_LOGIN.get()) is not None:
            self._on_use(entry, self._wall_ms())

    def _grant(self, key: bytes, entries: tuple[Entry, ...], base: Grant) -> Grant:
        kept = self._grants.get(key)
        if kept is not None and kept[0] == entries and kept[1] is base:
            return kept[2]
        posts = [prefix for entry in entries for prefix in entry.post]
        grant = Grant(
            minimal(prefix for entry in entries for prefix in entry.read),
            minimal(posts),
            minimal(prefix for entry in entries for prefix in entry.retract),
            encode=any(entry.encode for entry in entries),
            unifiedpush=any(entry.is_unifiedpush for entry in entries),
            default_prefix=posts[0] if posts and (key or not base.post) else base.default_prefix,
            name=entries[0].name if key else "",
            key=key,
            is_account=any(entry.password_hash for entry in entries),
            is_limited=True,
            is_anonymous=not key,
            is_valid=partial(self._hold, entries, base),
            on_cut=partial(self._note_cut, key),
        ).joined(base)
        if len(self._grants) >= GRANTS_KEPT:
            self._grants.clear()
        self._grants[key] = (entries, base, grant)
        return grant

    def _hold(self, entries: tuple[Entry, ...], base: Grant) -> bool:
        """An entry of `--tokens-file` can vanish, or come back with other rights."""
        now_ms = self._wall_ms()
        for entry in entries:
            now = self.table.get(entry.key)
            if now is None or not now.is_valid(now_ms) or _rights(now) != _rights(entry):
                return False
            self._on_use(now, now_ms)
        return base.is_valid is None or base.is_valid()

    def _note_cut(self, key: bytes) -> None:
        if (entry := self.table.get(key)) is not None:
            self._on_cut(entry, self._wall_ms())


def _rights(entry: Entry) -> tuple[object, ...]:
    return entry.read, entry.post, entry.retract, entry.encode
