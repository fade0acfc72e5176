"""The messages that some recipients of a URL have taken, and others still lack after a temporary error.

For the log such a message is sent. The node that sent it tries again, even after it has ceased to be the
sender. With a data directory, its `Debt` outlasts a restart.

Invariants:

1. A late recipient gets its messages in the order in which the others got them. So new messages leave it out,
   and wait here behind the older ones.
2. It gets no item about a name of which another node has since sent something newer.
3. One retry is open at a time, beside the sender's own request. Each recipient has a backoff of its own.

Only items are kept, and no texts. The rate limit has counted each message, and so bounds their number.
"""

from collections.abc import Container, Sequence
from dataclasses import dataclass
from itertools import starmap
from math import inf
from typing import NamedTuple

from msgspec import Struct

from cluster.protocol.engine_io import Now
from cluster.protocol.messages import WireRecord
from node.apps.alerts.notify.backlog import Backlog, Item, SeriesKey
from node.apps.alerts.notify.retry import RETRY_AFTER_S_MAX
from node.delivery.failure import Failure, Recipients, retry_pause_s
from validator import Record


@dataclass(slots=True)
class _Owed:
    """One message, who lacks it, and the id that this node had when it sent it."""

    items: Sequence[Item]
    lacking: set[str]
    node: str


class _SavedMessage(Struct):
    """Only a correction comes with its record, because no store has that."""

    items: list[tuple[Item, WireRecord | None]]
    lacking: set[str]
    node: str


class Debt(Struct):
    """What outlasts a restart. It is stored, so its fields and those of `Item` keep their names and order."""

    messages: list[_SavedMessage]
    known: set[str]
    error: str
    loss: str


class _Backoff(NamedTuple):
    failures: int = 0
    until_s: float = -inf
    asked_until_s: float = -inf  # the end of the pause that the service has asked for


class Retry(NamedTuple):
    """What to send again, and the recipients to leave out."""

    items: Sequence[Item]
    skipped: frozenset[str]


class LateRecipients:
    """What one node owes the recipients of one rule."""

    def __init__(self) -> None:
        self._queue: list[_Owed] = []  # the oldest first
        self._backoffs: dict[str, _Backoff] = {}  # of each recipient that lacks a message
        self._known = set[str]()  # all recipients of the URL
        self._open: tuple[_Owed, set[str]] | None = None  # the open retry, and whom it is for
        self._error = ""  # the last temporary one
        self._loss = ""  # why a recipient will never get a message, since the last new one

    def __len__(self) -> int:
        return len(self._queue)

    @property
    def recipients(self) -> frozenset[str]:
        """Those whom a new message must leave out."""
        return frozenset(self._backoffs)

    @property
    def missed(self) -> str:
        """Why a recipient lacks a message, or ""."""
        return self._loss or (self._error if self._queue else "")

    def debt(self) -> Debt:
        messages = [
            _SavedMessage([*map(_saved, owed.items)], {*owed.lacking}, owed.node) for owed in self._queue
        ]
        return Debt(messages, {*self._known}, self._error, self._loss)

    def restore(self, debt: Debt) -> None:
        """Take over the debt of the last run. Each late recipient is then due at once."""
        self._queue = [
            _Owed([*starmap(_restored, each.items)], {*each.lacking}, each.node) for each in debt.messages
        ]
        self._known, self._error, self._loss = {*debt.known}, debt.error, debt.loss
        self._follow_queue()

    def add(
        self, items: Sequence[Item], skipped: frozenset[str], failure: Failure | None, node: str, now: Now
    ) -> None:
        """Note a new message that has left out the `skipped`, and that some recipient has taken.

        Late recipients are tried at once, or one that is well again could wait ten minutes for a new alarm.
        """
        for name, (failures, until_s, asked_until_s) in self._backoffs.items():
            if asked_until_s <= now.s < until_s:  # This early try does not lengthen the pause.
                self._backoffs[name] = _Backoff(failures - 1)
        late = failure.recipients.late if failure else frozenset()
        self._loss = failure.reason if failure and not late else ""
        if failure:
            self._note(failure, late, now)
        if skipped or late:
            self._queue.append(_Owed(items, {*skipped, *late}, node))
            self._follow_queue()

    def wait_s(self, now: Now) -> float:
        """Return the time until a retry is due."""
        if self._open is not None:
            return inf
        return min((backoff.until_s for backoff in self._backoffs.values()), default=inf) - now.s

    def begin(self, backlog: Backlog, now: Now) -> Retry | None:
        """Return the retry that is due, if any. The caller must answer it with `done`."""
        self._drop_ended(backlog, now)
        due = {name for name, backoff in self._backoffs.items() if backoff.until_s <= now.s}
        for owed in self._queue:
            if addressed := owed.lacking & due:
                self._open = owed, addressed
                return Retry(owed.items, frozenset(self._known - addressed))
        return None

    def done(self, failure: Failure | None, now: Now) -> bool:
        """Note the result of the open retry, and return whether some recipient has taken it."""
        assert self._open is not None
        (owed, addressed), self._open = self._open, None
        result = failure.recipients if failure else Recipients(served=frozenset(addressed))
        settled = result.served | result.refused
        owed.lacking = (owed.lacking | result.late) - settled
        for name in settled:
            self._backoffs.pop(name, None)
        if failure:
            # One that was not reached, because another one hangs, goes next.
            self._note(failure, result.late or addressed - settled, now)
        self._follow_queue()
        return bool(result.served)

    def drop_overtaken(self, names: Container[str], node: str, sent_ms: int) -> None:
        """Drop what is older than the message that another node has sent about these checks and machines."""
        # After a power cut, a peer may return the entries that this node wrote under its earlier id.
        if any(owed.node == node for owed in self._queue):
            return
        for owed in self._queue:
            owed.items = [
                item
                for item in owed.items
                if not (item.change and item.name in names and item.time_stamp <= sent_ms)
            ]
        self._follow_queue()

    def _note(self, failure: Failure, late: frozenset[str] | set[str], now: Now) -> None:
        self._known.update(*failure.recipients)
        self._error = failure.reason
        if failure.recipients.refused:
            self._loss = failure.reason
        asked_until_s = now.s + min(failure.pause_s, RETRY_AFTER_S_MAX)
        for name in late:
            failures = self._backoffs.get(name, _Backoff()).failures + 1
            until_s = max(now.s + retry_pause_s(failures), asked_until_s)
            self._backoffs[name] = _Backoff(failures, until_s, asked_until_s)

    def _drop_ended(self, backlog: Backlog, now: Now) -> None:
        """Drop the items that have expired or were retracted, and the series that went on without them."""
        is_overtaken: dict[SeriesKey, bool] = {}
        for owed in reversed(self._queue):
            kept = []
            for item in sorted(owed.items, key=lambda item: item.rank, reverse=True):
                # What this node has sent since is in the queue too, so only the newest item can tell.
                if item.series and is_overtaken.setdefault(item.series, backlog.is_outdated(item)):
                    continue
                if backlog.has_expired(item, now.wall_ms):
                    backlog.expired += 1
                    self._loss = self._loss or self._error
                elif not backlog.is_retracted(item):
                    kept.append(item)
            owed.items = kept
        self._follow_queue()

    def _follow_queue(self) -> None:
        self._queue = [owed for owed in self._queue if owed.items and owed.lacking]
        late = {name for owed in self._queue for name in owed.lacking}
        self._backoffs = {name: self._backoffs.get(name, _Backoff()) for name in late}


def _saved(item: Item) -> tuple[Item, WireRecord | None]:
    bare, r = item._replace(notice=None), item.notice
    if r is None or not item.is_correction:
        return bare, None
    return bare, WireRecord(r.id, r.raw, r.signature, r.time_stamp, r.label)


def _restored(item: Item, r: WireRecord | None) -> Item:
    if r is None:
        return item
    return item._replace(notice=Record.of(r.id, r.raw, r.signature, r.time_stamp, r.label))
