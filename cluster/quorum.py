"""The node's interface to `Confirmations`: ask how many nodes hold some records, and read the counts."""

import itertools
from collections.abc import Callable, Collection, Sequence

from cluster.engine.engine import Engine
from cluster.protocol import engine_io as io


class QuorumQueries:
    def __init__(self, engine: Engine, feed: Callable[[io.Input], None]) -> None:
        self._engine = engine
        self._feed = feed
        self._numbers = itertools.count(1)
        # Called with the number of a query whose counts may have changed.
        self.on_counts: Callable[[int], None] = lambda number: None

    def ask(
        self, digests: Sequence[bytes], timeout_s: float, without_files: Sequence[bytes] | None = None
    ) -> int:
        """Start a query (`WaitStarted`) and return its number. The caller must `forget` it."""
        number = next(self._numbers)
        self._feed(io.WaitStarted(number, digests, timeout_s, without_files))
        return number

    def counts(self, number: int, without: Collection[bytes] = ()) -> tuple[list[int], int]:
        """Return the holders of each record, except the nodes `without`, and how many nodes count."""
        return self._engine.confirmations.counts(number, without)

    def is_short(self, number: int) -> bool:
        """Return whether the counts may be too low, because another node had no room for the query."""
        return self._engine.confirmations.is_short(number)

    def is_outdated(self, number: int) -> bool:
        """Return whether only a new query can still count all nodes."""
        return self._engine.confirmations.is_outdated(number)

    def inherit(self, number: int, outdated: int) -> None:
        """Let a new query wait for the nodes that the outdated one did."""
        self._engine.confirmations.inherit(number, outdated)

    def holders(self, number: int) -> list[tuple[str, str, float]] | None:
        """Return (name, name of its relay, monotonic time) of each node that confirmed every record.

        None with partial views, where a peer reports only the sum of its subtree.
        """
        held_s = self._engine.confirmations.arrivals(number)
        nodes = self._engine.roster.present
        if held_s is None:
            return None
        return [(nodes[n].profile.name, nodes[n].via, s) for n, s in held_s.items() if n in nodes]

    def recount(self, contents: Sequence[bytes]) -> None:
        """Tell the nodes that count copies of these files that ours are complete, or lost."""
        self._feed(io.FileChanged(contents))

    def forget(self, number: int) -> None:
        self._feed(io.WaitEnded(number))
