"""Stay under the 250 messages that ntfy.sh takes in a day, by holding back what matters least.

ntfy.sh counts all topics of a client together, from midnight UTC. So all rules that name it share one count,
which each node makes from their `Delivered` entries. A day's heartbeats are set aside first, and never held
back.

The rest is the *budget*. Each category must leave a share of it, its *reserve*, to those that matter more.
A reserve shrinks to half in the course of the day, so a flood that has met it still gets a summary now and
then. First alarms and urgent messages do not stop at their reserve. They spread it over the time until
midnight, because ntfy.sh would take nothing at all once it is spent. Notices about machines never wait.
"""

from collections.abc import Iterable
from math import ceil, floor, inf
from typing import Final, NamedTuple
from urllib.parse import parse_qs, urlsplit

from node.apps.alerts.checks.schedule import DAY_MS
from node.apps.alerts.notify.notification_log import Delivered
from node.apps.alerts.notify.rate_limit import BURST, MACHINES, NOTICES, LeakyBucket, kind_and_priority
from node.apps.alerts.notify.rule import HIGHEST_PRIORITY, MACHINE_DOWN_PRIORITY, Rule

# The other ten are for requests that leave no `Delivered`, such as the test of `notify add`.
REQUESTS_MAX: Final = 240

# Heartbeats that leave less need a paid plan anyway, whose limit is unknown. Then nothing is held back.
BUDGET_MIN: Final = 40

# The reserves at midnight, as shares of the budget.
_RESERVE_OF_URGENT: Final = 0.05
_RESERVE_OF_FIRST_ALARMS: Final = 0.15
_RESERVE_OF_HIGH: Final = 0.5
_RESERVE_OF_REST: Final = 0.6

_HOST: Final = "ntfy.sh"


def is_ntfy_sh(url: str) -> bool:
    """Return whether requests to this URL go to ntfy.sh. With Apprise, `ntfy://TOPIC` does too."""
    try:
        parts = urlsplit(url.lower())
    except ValueError:
        return False
    if (parts.hostname or "").rstrip(".") == _HOST:
        return True
    if parts.scheme not in ("ntfy", "ntfys"):
        return False
    mode = parse_qs(parts.query).get("mode")
    if mode:
        return mode == ["cloud"]
    return not parts.path.strip("/") and "@" not in parts.netloc


class DailyCount:
    """The requests of one rule that ntfy.sh counts, by day."""

    def __init__(self, rule: Rule) -> None:
        self.is_limited = is_ntfy_sh(rule.url)
        self._every_ms = rule.every_ms
        # A `Delivered` can be applied twice, and a large summary has several, so the key is node and time.
        self._requests: dict[int, dict[tuple[str, int], int]] = {}

    @property
    def heartbeats(self) -> int:
        """How many heartbeats a day has."""
        return ceil(DAY_MS / self._every_ms) if self._every_ms else 0

    def apply_delivered(self, delivered: Delivered, wall_ms: int) -> None:
        is_heartbeat = self._every_ms and not delivered.test
        if not self.is_limited or is_heartbeat:
            return
        self._requests.setdefault(delivered.at // DAY_MS, {})[delivered.node, delivered.at] = (
            delivered.requests
        )
        self._requests = {day: made for day, made in self._requests.items() if day >= wall_ms // DAY_MS}

    def today(self, wall_ms: int) -> int:
        """Return how many requests other than heartbeats were made since midnight."""
        return sum(self._requests.get(wall_ms // DAY_MS, {}).values())


class DailyLimit(NamedTuple):
    """The state of the day for all rules at ntfy.sh."""

    budget: int
    used: int

    @classmethod
    def of(cls, counts: Iterable[DailyCount], wall_ms: int) -> DailyLimit:
        limited = [count for count in counts if count.is_limited]
        heartbeats = sum(count.heartbeats for count in limited)
        return cls(REQUESTS_MAX - heartbeats, sum(count.today(wall_ms) for count in limited))

    def allowed(self, bucket: LeakyBucket, wall_ms: int) -> float:
        """Return how many requests the bucket's category may make now."""
        kind, priority = kind_and_priority(bucket.category)
        if kind == MACHINES or self.budget < BUDGET_MIN:
            return inf
        # A flood is chatter, even if it calls itself urgent.
        is_urgent = priority == HIGHEST_PRIORITY and bucket.level_at(wall_ms) < BURST / 2
        if is_urgent:
            share = _RESERVE_OF_URGENT
        elif kind == NOTICES:
            share = _RESERVE_OF_FIRST_ALARMS
        elif priority >= MACHINE_DOWN_PRIORITY:
            share = _RESERVE_OF_HIGH
        else:
            share = _RESERVE_OF_REST
        left = self.budget - self.used
        until_midnight_ms = DAY_MS - wall_ms % DAY_MS
        reserve = self.budget * share * (1 + until_midnight_ms / DAY_MS) / 2
        if left - reserve >= 1:
            return floor(left - reserve)
        if left > 0 and (is_urgent or kind == NOTICES):
            gap_ms = until_midnight_ms / (left + 1)
            if wall_ms >= bucket.at + gap_ms:
                return 1
        return 0
