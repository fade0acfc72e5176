"""Note each valid secret that has crossed a network unencrypted, and refuse it if the node is told to."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

from api.access.grant import Grant
from api.errors import Problem
from cluster.tokens.entry import Entry
from eventbus import Wakeup
from eventbus.log import Logger

# Whether the current request came unencrypted from another machine. Set like `CURRENT_GRANT`.
CAME_PLAIN: Final = ContextVar[bool]("came_plain", default=False)

_log = Logger("api.access.unencrypted")


class Unencrypted:
    """Only valid secrets are noted, so the table of tokens bounds the memory.

    Attributes:
        keys: of the table's entries. `changed` is notified of each new one.
    """

    def __init__(self) -> None:
        self.refuses = False
        self.keys: set[bytes] = set()
        self.changed = Wakeup()
        self._others: dict[str, Grant] = {}

    def check(self, grant: Grant | Problem, label: str) -> Grant | Problem:
        """Call it with the outcome of each check of a secret. `label` names one that is not in the table."""
        if not CAME_PLAIN.get() or isinstance(grant, Problem) or grant.is_anonymous:
            return grant
        is_new = grant.key not in self.keys if grant.key else label not in self._others
        if not grant.key:
            self._others[label] = grant
        elif is_new:
            self.keys.add(grant.key)
            self.changed.notify()
        if is_new:
            _log.warning("a secret came unencrypted from another machine", token=grant.name or label)
        if not self.refuses:
            return grant
        return Problem(
            "forbidden",
            "this node refuses secrets that come unencrypted from another machine; use https:// or rediss://,"
            " and replace this secret, which others may have seen",
        )

    def names(self, entry_of: Callable[[bytes], Entry | None], wall_ms: int) -> list[str]:
        """Return those that still work."""
        named = {entry.name for entry in map(entry_of, self.keys) if entry and entry.is_valid(wall_ms)}
        others = {label for label, grant in self._others.items() if not grant.is_valid or grant.is_valid()}
        return sorted(named | others)
