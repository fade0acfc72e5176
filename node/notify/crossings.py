"""Find messages that have crossed: two senders said different things of one name, and neither knew of it.

That happens in a split. The entry with the later clock then wins in `told`, but clocks cannot say which
message came last. So a receipt lists its words, each with the ids of the words that it follows. The words
that no other follows are the last ones. If they differ, the destination's last word is unknown.
"""

from collections import defaultdict
from collections.abc import Mapping
from itertools import islice
from typing import NamedTuple

from node.checks.messages import token_of
from node.notify.notification_log import RECEIPT_WORDS_MAX, Delivered, Word


class _LastWord(NamedTuple):
    state: str
    receipt_ms: int


class Crossings:
    """The last words of one rule, for as long as their receipts live. Receipts may arrive in any order."""

    def __init__(self) -> None:
        self._last: dict[str, dict[str, _LastWord]] = defaultdict(dict)  # by name, and then by id
        self._followed_ms: dict[
            str, int
        ] = {}  # by a word's id, the time stamp of the receipt that follows it

    def has_crossed(self, name: str) -> bool:
        return len({word.state for word in self._last.get(name, {}).values()}) > 1

    def names(self) -> list[str]:
        return [name for name in self._last if self.has_crossed(name)]

    def words_for(self, states: Mapping[str, str], node_id: str, wall_ms: int) -> tuple[Word, ...]:
        """Return the words for the receipt of a message that says this."""
        words: list[Word] = []
        for name in islice(sorted(states, key=self.has_crossed, reverse=True), RECEIPT_WORDS_MAX):
            follows = tuple(self._last.get(name, ()))
            words.append(Word(name, states[name], token_of(name, node_id, wall_ms, follows), follows))
        return tuple(words)

    def apply_receipt(self, receipt: Delivered, time_stamp: int) -> None:
        for word in receipt.words:
            last = self._last[word.name]
            for id in word.follows:
                last.pop(id, None)
                self._followed_ms[id] = time_stamp
            if word.id not in self._followed_ms:
                last[word.id] = _LastWord(word.state, time_stamp)

    def prune(self, floor_ms: int) -> None:
        """Forget the receipts up to this time stamp."""
        self._followed_ms = {id: at for id, at in self._followed_ms.items() if at > floor_ms}
        for name, last in list(self._last.items()):
            self._last[name] = {id: word for id, word in last.items() if word.receipt_ms > floor_ms}
            if not self._last[name]:
                del self._last[name]
