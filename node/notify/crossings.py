"""Find messages that have crossed: two senders said different things of one name, and neither knew of it.

That happens in a split. The entry with the later clock then wins in `told`, but clocks cannot say which
message came last. So a receipt lists its words, each with the ids of the words that it follows. The words
that no other follows are the last ones. If they differ, the destination's last word is unknown.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from math import inf

from cluster.protocol.engine_io import Now
from node.checks.messages import token_of
from node.notify.notification_log import RECEIPT_WORDS_MAX, Delivered, Word


@dataclass(slots=True)
class _LastWord:
    """A word that no other follows.

    Attributes:
        kept_until_s: this node's own word lasts so long, even if its clock was behind when it was said.
        is_settled: its crossing has been reported.
    """

    state: str
    receipt_ms: int
    kept_until_s: float
    is_settled: bool = False


class Crossings:
    """The last words of one rule, for as long as their receipts live. Receipts may arrive in any order."""

    def __init__(self, node_id: str, ttl_ms: int) -> None:
        self._node_id = node_id
        self._ttl_ms = ttl_ms
        self._last: dict[str, dict[str, _LastWord]] = defaultdict(dict)  # by name, and then by id
        self._followed_ms: dict[str, int] = {}  # the time stamp of the receipt that follows a word, by its id
        self._suspected = set[str]()  # the names that had crossed at the last call of `take`

    def words_for(self, states: Mapping[str, str], wall_ms: int) -> tuple[Word, ...]:
        """Return the words for the receipt of a message that says this."""
        words: list[Word] = []
        for name, state in islice(states.items(), RECEIPT_WORDS_MAX):
            follows = tuple(self._last.get(name, ()))
            words.append(Word(name, state, token_of(name, self._node_id, wall_ms, follows), follows))
        return tuple(words)

    def apply_receipt(self, receipt: Delivered, time_stamp: int, now: Now) -> None:
        kept_until_s = now.s + self._ttl_ms / 1000 if receipt.node == self._node_id else -inf
        for word in receipt.words:
            last = self._last[word.name]
            for id in word.follows:
                last.pop(id, None)
                self._followed_ms[id] = time_stamp
            if word.id not in self._followed_ms:
                last.setdefault(word.id, _LastWord(word.state, time_stamp, kept_until_s))

    def take(self, now: Now) -> list[str]:
        """Return the names whose words have crossed, each once.

        A receipt between two words may be on its way, so a crossing must last from one call to the next.
        """
        crossed = {name for name, last in self._last.items() if len(last) > 1 and self._differ(last, now)}
        names = sorted(crossed & self._suspected)
        self._suspected = crossed
        for name in names:
            for word in self._last[name].values():
                word.is_settled = True
        return names

    def prune(self, now: Now) -> None:
        """Forget the receipts that have expired."""
        floor_ms = now.wall_ms - self._ttl_ms
        self._followed_ms = {id: at for id, at in self._followed_ms.items() if at > floor_ms}
        for name, last in list(self._last.items()):
            self._last[name] = {id: word for id, word in last.items() if self._lives(word, now)}
            if not self._last[name]:
                del self._last[name]

    def _differ(self, last: Mapping[str, _LastWord], now: Now) -> bool:
        return (
            len({word.state for word in last.values() if self._lives(word, now) and not word.is_settled}) > 1
        )

    def _lives(self, word: _LastWord, now: Now) -> bool:
        return word.receipt_ms > now.wall_ms - self._ttl_ms or now.s < word.kept_until_s
