"""The lines of all rules on one node. No I/O and no clock.

A driver calls `tick` when `wait_s` has passed or something has changed, and carries out the jobs.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from cluster.protocol.engine_io import Now, Probe
from cluster.registry.machines import Machines
from cluster.registry.table import RegistryTable, read_value
from node.notify.line import Job, Line, Parts, Surroundings
from node.notify.rule import DEFAULT_PREFIX, RULE, Rule
from node.plans import firing
from validator import Record
from validator.series import NOTIFY_PREFIX

# The time between ticks while something waits, and at most while there are rules.
POLL_S, WAIT_S_MAX = 0.1, 2.0

# Heartbeats stop when another rule has failed for this long, so that the outside learns of it.
FAILING_MS: Final = 15 * 60_000


class Forwarder:
    """`url_error` says why this node cannot send to a URL, or returns "".

    Attributes:
        lines: by the key of the rule.
        is_stopping: set it to have no further jobs.
    """

    def __init__(self, table: RegistryTable, parts: Parts, url_error: Callable[[str], str]) -> None:
        self.lines: dict[str, Line] = {}
        self.is_stopping = False
        self._table = table
        self.parts = parts
        self._url_error = url_error
        self._prefixes: tuple[str, ...] = ()

    def follow(self, *, has_key: bool) -> None:
        """Call this when the registry has changed. Without a cluster key, anybody could write a rule."""
        entries = self._table.of_kind(RULE) if has_key else {}
        lines: dict[str, Line] = {}
        for key, entry in entries.items():
            if key in self.lines:
                lines[key] = self.lines[key]
            elif key.isalnum() and len(key) <= 64 and (rule := read_value(entry, Rule)) is not None:
                lines[key] = Line(key, rule, self.parts, self._url_error(rule.url))
        self.lines = lines
        prefixes = {prefix for line in lines.values() for prefix in line.rule.prefixes}
        self._prefixes = (NOTIFY_PREFIX, DEFAULT_PREFIX, *prefixes)

    def is_news(self, record: Record) -> bool:
        """Whether a record is worth a tick. The others are read at the next one."""
        return bool(record.label) or record.id.startswith(self._prefixes)

    def tick(self, around: Surroundings, now: Now) -> tuple[list[tuple[Line, Job]], Probe | None]:
        """Return the requests to make, and what to ask the peers."""
        lines = self.lines.values()
        for line in lines:
            line.read(now)
        since = (line.failing_since() for line in lines if not line.rule.every_ms and line.is_needed)
        may_beat = all(since_ms is None or now.wall_ms < since_ms + FAILING_MS for since_ms in since)
        if self.is_stopping or not lines:
            return [], None
        jobs = [(line, job) for line in lines if (job := line.tick(around, now, may_beat=may_beat))]
        contacts, is_held = around.contacts, any(line.is_held for line in lines)
        ping = [peer.node_id for peer in contacts.peers if firing.needs_ping(peer, contacts, now, None)]
        uncompared = (peer for peer in contacts.peers if not firing.is_compared(peer, contacts, now))
        compare = [peer.node_id for peer in uncompared if is_held and not peer.comparing]
        return jobs, Probe(ping, compare) if ping or compare else None

    def wait_s(self, now: Now) -> float:
        if any(line.is_behind for line in self.lines.values()):
            return 0.0
        waits = [min(max(line.wait_s(now), POLL_S), WAIT_S_MAX) for line in self.lines.values()]
        return min(waits, default=inf)


def is_away(machines: Machines) -> bool:
    """Whether this node is like a laptop in a café, to which every job at home looks late."""
    if machines.own is not None and machines.own.down_after_ms:
        return False
    watched = [machine for machine in machines.others() if machine.value.down_after_ms]
    return bool(watched) and not any(machine.is_present for machine in watched)
