"""Find messages that have crossed: two senders said different things of one name, and neither knew of it.

That happens in a split. The entry with the later clock then wins in `last_sent`, but clocks cannot say which
message came last. So a `Delivered` lists the states that were sent, each with the ids of those that it
follows. The states that no other follows are the last ones. If they differ, nobody knows which the
destination shows.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from math import inf

from cluster.protocol.engine_io import Now
from node.apps.alerts.checks.messages import id_suffix
from node.apps.alerts.notify.notification_log import DELIVERED_STATES_MAX, Delivered, SentState


@dataclass(slots=True)
class _LastState:
    """A sent state that no other follows.

    Attributes:
        kept_until_s: this node's own state lasts so long, even if its clock was behind when it was sent.
        is_settled: its crossing has been reported.
    """

    state: str
    delivered_ms: int
    kept_until_s: float
    is_settled: bool = False


class ConcurrentSends:
    """The last states of one rule, while their `Delivered` entries live. Those may arrive in any order."""

    def __init__(self, node_id: str, ttl_ms: int) -> None:
        self._node_id = node_id
        self._ttl_ms = ttl_ms
        self._last: dict[str, dict[str, _LastState]] = defaultdict(dict)  # by name, and then by id
        self._followed_ms: dict[
            str, int
        ] = {}  # the time stamp of the `Delivered` that follows a state, by its id
        self._suspected = set[str]()  # the names that had crossed at the last call of `take`

    def sent_states(self, states: Mapping[str, str], wall_ms: int) -> tuple[SentState, ...]:
        """Return the states for the `Delivered` of a message that says this."""
        sent: list[SentState] = []
        for name, state in islice(states.items(), DELIVERED_STATES_MAX):
            follows = tuple(self._last.get(name, ()))
            sent.append(SentState(name, state, id_suffix(name, self._node_id, wall_ms, follows), follows))
        return tuple(sent)

    def apply_delivered(self, delivered: Delivered, time_stamp: int, now: Now) -> None:
        kept_until_s = now.s + self._ttl_ms / 1000 if delivered.node == self._node_id else -inf
        for sent in (*delivered.states, *delivered.health_states):
            last = self._last[sent.name]
            for id in sent.follows:
                last.pop(id, None)
                self._followed_ms[id] = time_stamp
            if sent.id not in self._followed_ms:
                last.setdefault(sent.id, _LastState(sent.state, time_stamp, kept_until_s))

    def ends_on_open_alert(self, name: str) -> bool:
        return any(sent.state != "up" for sent in self._last.get(name, {}).values())

    def take(self, now: Now) -> list[str]:
        """Return the names whose states have crossed, each once.

        A `Delivered` between two states may be on its way, so a crossing must last from one call to the next.
        """
        crossed = {name for name, last in self._last.items() if len(last) > 1 and self._differ(last, now)}
        names = sorted(crossed & self._suspected)
        self._suspected = crossed
        for name in names:
            for sent in self._last[name].values():
                sent.is_settled = True
        return names

    def prune(self, now: Now) -> None:
        """Forget the `Delivered` entries that have expired."""
        floor_ms = now.wall_ms - self._ttl_ms
        self._followed_ms = {id: at for id, at in self._followed_ms.items() if at > floor_ms}
        for name, last in list(self._last.items()):
            self._last[name] = {id: sent for id, sent in last.items() if self._lives(sent, now)}
            if not self._last[name]:
                del self._last[name]

    def _differ(self, last: Mapping[str, _LastState], now: Now) -> bool:
        return (
            len({sent.state for sent in last.values() if self._lives(sent, now) and not sent.is_settled}) > 1
        )

    def _lives(self, sent: _LastState, now: Now) -> bool:
        return sent.delivered_ms > now.wall_ms - self._ttl_ms or now.s < sent.kept_until_s
