"""Remember every record that a node accepted, and compute what all nodes must list.

If several records have the same id, the one with the smallest (time_stamp, digest) must win. It does not
matter which node accepted it, or in which order nodes received the records.
"""

import http.client
import itertools
import threading
import time
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from tests.background import Background

if TYPE_CHECKING:
    from tests.hosts.nodes import HostNode


@dataclass(frozen=True, slots=True, order=True)
class Accepted:
    """A record that a node accepted. Of two records with the same id, the smaller one wins."""

    time_stamp: int
    digest: str
    raw: str
    host: int
    at_s: float
    """When the node answered, in monotonic seconds."""


class Ledger:
    """All accepted records, by id. Several threads may add records."""

    def __init__(self) -> None:
        self.accepted: dict[str, list[Accepted]] = {}
        self.doubtful: dict[str, str] = {}
        """Texts, by id, of posts without an answer. They may or may not be stored."""
        self._lock = threading.Lock()

    def __len__(self) -> int:
        return len(self.accepted)

    def post(self, node: HostNode, id: str, raw: str) -> None:
        """Post a record to a node and remember the answer, or that no answer came."""
        try:
            receipt = node.post(raw, id)
        except OSError, http.client.HTTPException:
            self.doubtful[id] = raw
            return
        now_s = time.monotonic()
        entry = Accepted(receipt["time_stamp"], receipt["digest"], raw, node.host.number, now_s)
        with self._lock:
            self.accepted.setdefault(id, []).append(entry)

    def winner(self, id: str) -> Accepted:
        """Return the record that must be listed under an id."""
        return min(self.accepted[id])

    def forget(self, ids: Collection[str]) -> None:
        """Forget records that nodes need not have any more."""
        for id in ids:
            del self.accepted[id]

    def decide_doubts(self, listed: Collection[str]) -> None:
        """Decide about posts without an answer: add those that are now listed, and forget the others."""
        for id in self.doubtful.keys() & set(listed):
            self.accepted.setdefault(id, []).append(Accepted(0, "", self.doubtful[id], 0, 0.0))
        self.doubtful.clear()

    def difference(self, listing: Sequence[dict[str, str]]) -> str:
        """Return the differences between a node's list and what it must contain. The text is empty if there
        are none."""
        listed = {record["id"]: record["raw"] for record in listing}
        due = {id: self.winner(id).raw for id in list(self.accepted)}
        doubles = [id for id, times in Counter(record["id"] for record in listing).items() if times > 1]
        parts: dict[str, Collection[str]] = {
            "listed twice": doubles,
            "missing": due.keys() - listed.keys(),
            "never accepted": listed.keys() - due.keys(),
            "the losing raw": {id for id in due.keys() & listed.keys() if due[id] != listed[id]},
        }
        return "; ".join(
            f"{len(which)} {what}: {', '.join(sorted(which)[:5])}" for what, which in parts.items() if which
        )


class Poster(Background):
    """Post records to several nodes in turn until the `with` block ends. `per_s` is the rate for all nodes
    together."""

    def __init__(self, ledger: Ledger, nodes: Sequence[HostNode], prefix: str, per_s: float = 5.0) -> None:
        super().__init__(prefix)
        self._ledger = ledger
        self._nodes = itertools.cycle(nodes)
        self._pause_s = 1 / per_s

    def run(self) -> None:
        """Post records until the thread is stopped."""
        for number in itertools.count():
            self._ledger.post(next(self._nodes), f"{self.name}{number}", f"{self.name} says {number}")
            if self.over.wait(self._pause_s):
                return
