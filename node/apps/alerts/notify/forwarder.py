"""The senders of all rules on one node. No I/O and no clock.

A driver calls `tick` when `wait_s` has passed or something has changed, and carries out the jobs.
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Final

from cluster.engine.contacts import Contacts
from cluster.protocol.engine_io import Now, Probe
from cluster.registry.table import read_value
from node.apps.alerts.notify.context import ClusterState, NodeContext
from node.apps.alerts.notify.current_states import CurrentStates
from node.apps.alerts.notify.daily_limit import DailyLimit
from node.apps.alerts.notify.jobs import Job
from node.apps.alerts.notify.last_sent import forget_removed_rules
from node.apps.alerts.notify.late_recipients import Debt
from node.apps.alerts.notify.reasons import Reason
from node.apps.alerts.notify.rule import DEFAULT_PREFIX, RULE, Rule
from node.apps.alerts.notify.sender import RuleSender
from node.apps.alerts.notify.turns import PROCESS_BYTES
from node.apps.alerts.plans import firing
from validator import FUTURE_MS_MAX, Record
from validator.series import NOTIFY_PREFIX

# The time between ticks while something waits, and at most while there are rules.
POLL_S: Final = 0.1
WAIT_S_MAX: Final = 2.0

# Heartbeats stop when another rule has failed for this long, so that the outside learns of it.
FAILING_MS: Final = 15 * 60_000

# A key becomes part of the ids of the rule's log.
_KEY_CHARS_MAX: Final = 64


class Forwarder:
    """Keeps one `RuleSender` for each rule of the registry.

    Args:
        url_error: says why this node cannot send to a URL, or returns "".
        expired: the last records that expired while this node was off.
        debts: those of the last run.

    Attributes:
        senders: by the key of the rule.
        is_stopping: set it to have no further jobs.
        saved_debts: the `debts` that are on the disk. Whoever saves them sets this.
    """

    def __init__(
        self,
        context: NodeContext,
        url_error: Callable[[str], str],
        expired: Sequence[Record],
        debts: dict[str, Debt],
    ) -> None:
        self.senders: dict[str, RuleSender] = {}
        self.is_stopping = False
        self.saved_debts = debts
        self.context = context
        self.states = CurrentStates(context)
        self._expired = expired
        self._url_error = url_error
        self._prefixes: tuple[str, ...] = ()
        self._last: Now | None = None  # the time of the last tick
        self._outdated: set[str] = set()  # the keys of the senders from before a jump of the clock

    @property
    def is_busy(self) -> bool:
        return any(sender.is_busy or sender.is_retrying for sender in self.senders.values())

    def child_bytes(self) -> int:
        """Return the memory for one process of Apprise if this node may have to start one, and else 0."""
        is_needed = any(each.rule.needs_apprise and not each.cannot_send for each in self.senders.values())
        return PROCESS_BYTES if is_needed else 0

    def debts(self) -> dict[str, Debt]:
        """Return what this node owes to late recipients, by the key of the rule."""
        return {
            key: each.late_recipients.debt() for key, each in self.senders.items() if each.late_recipients
        }

    def follow(self, *, has_key: bool) -> None:
        """Add and remove senders after the registry has changed.

        A node without a cluster key follows no rule, because anybody could have written it.
        """
        entries = self.context.table.of_kind(RULE) if has_key else {}
        senders: dict[str, RuleSender] = {}
        for key, entry in entries.items():
            if key in self.senders:
                senders[key] = self.senders[key]
            elif key.isalnum() and len(key) <= _KEY_CHARS_MAX:
                rule = read_value(entry, Rule)
                if rule is not None:
                    senders[key] = RuleSender(key, rule, self.context, self.states, self._url_error(rule.url))
                    if debt := self.saved_debts.get(key):
                        senders[key].late_recipients.restore(debt)
        self.senders = senders
        if not senders:
            self._expired = ()
        prefixes = {prefix for sender in senders.values() for prefix in sender.rule.prefixes}
        self._prefixes = (NOTIFY_PREFIX, DEFAULT_PREFIX, *prefixes)

    def is_news(self, record: Record) -> bool:
        """Return whether a record is worth a tick. The others are read at the next one."""
        return bool(record.label) or record.id.startswith(self._prefixes)

    def tick(self, cluster: ClusterState, now: Now) -> tuple[list[tuple[RuleSender, Job]], Probe | None]:
        """Return the requests to make, and what to ask the peers."""
        expired, self._expired = self._expired, ()
        for sender in self.senders.values():
            sender.read_expired(expired, now)
            sender.read(now)
        self._follow_clock(now)
        if self.is_stopping:
            for sender in self.senders.values():
                sender.reason = Reason.STOPPING
        if self.is_stopping or not self.senders:
            return [], None
        if cluster.is_ready and self.states.scan(now):
            forget_removed_rules(self.context)
        may_beat = self._may_beat(now)
        daily_limit = DailyLimit.of((sender.daily_count for sender in self.senders.values()), now.wall_ms)
        jobs = []
        for sender in sorted(self.senders.values(), key=RuleSender.rank_for_turns):
            sender.daily_limit = daily_limit
            if job := sender.tick(cluster, now, may_beat=may_beat):
                jobs.append((sender, job))
        for sender in self.senders.values():
            if job := sender.retry_for_late_recipients(now):
                jobs.append((sender, job))
        return jobs, self._probe(cluster.contacts, now)

    def skip_sent_copies(self, pairs: Sequence[tuple[Record, Record]], now: Now) -> None:
        """Keep each destination from hearing a record again whose copy gets another time stamp."""
        for sender in self.senders.values():
            sender.skip([copy for record, copy in pairs if sender.backlog.was_sent(record)], now)

    def wait_s(self, now: Now) -> float:
        """Return the time until the next `tick`, unless something changes first."""
        if any(sender.is_behind for sender in self.senders.values()):
            return 0.0
        if self.senders and self.states.is_scanning:
            return POLL_S
        waits = [min(max(sender.wait_s(now), POLL_S), WAIT_S_MAX) for sender in self.senders.values()]
        return min(waits, default=inf)

    def _follow_clock(self, now: Now) -> None:
        """Replace the senders after a jump of the clock, so that they judge all stored times anew.

        A sender first reads the store to its end, because only it knows what a slow clock has dated.
        """
        last = self._last or now
        self._last = now
        jump_ms = now.wall_ms - last.wall_ms - (now.s - last.s) * 1000
        if jump_ms < -FUTURE_MS_MAX:
            self._outdated = set(self.senders)
        elif jump_ms > FUTURE_MS_MAX:
            self._outdated |= {key for key, sender in self.senders.items() if sender.has_skipped}
        for key in sorted(self._outdated):
            sender = self.senders.get(key)
            if sender is not None and (sender.is_busy or sender.is_behind):
                continue
            self._outdated.remove(key)
            if sender is not None:
                self.senders[key] = RuleSender(
                    key, sender.rule, self.context, self.states, sender.cannot_send
                )
                self.senders[key].continue_from(sender)
                self.senders[key].read(now)

    def _may_beat(self, now: Now) -> bool:
        """Return False if no linked node can raise an alarm, or a rule has held up alerts for too long."""
        if not self.context.health.can_raise_alarm():
            return False
        for sender in self.senders.values():
            since_ms = sender.blocks_alerts_since()
            if since_ms is not None and now.wall_ms >= since_ms + FAILING_MS:
                return False
        return True

    def _probe(self, contacts: Contacts, now: Now) -> Probe | None:
        """Return the pings and comparisons that end the reasons `CATCHING_UP` and `COMPARING`."""
        ping = [peer.node_id for peer in contacts.peers if firing.needs_ping(peer, contacts, now, None)]
        compare = []
        if any(sender.reason is Reason.COMPARING for sender in self.senders.values()):
            idle = [peer for peer in contacts.peers if not peer.comparing]
            compare = [peer.node_id for peer in idle if not firing.is_compared(peer, contacts, now)]
        return Probe(ping, compare) if ping or compare else None
