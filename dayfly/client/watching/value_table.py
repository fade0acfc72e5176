"""Which values a program has been given, and which of a node's values it must not get.

A node with a trouble may lack corrections and retractions. So its first pass only adds what is newer than all
that the watch has seen of a name. Its other differences are held back until the trouble is over.
`docs/examples/follow.mjs` has the same rules. Times are Unix milliseconds, by the node's clock.
"""

from collections.abc import Iterable

from node.schema.records import ReceivedRecord

Values = dict[str, ReceivedRecord | None]

# A node stops being `isolated` with its first link, just before it learns what it has missed.
CALM_KEEPALIVES_MIN = 2

_PURGE_SIZE_MIN = 1000


class ValueTable:
    """`begin`, `change` and `keepalive` tell which values count. Pass those to `give`."""

    def __init__(self, names: Iterable[str]) -> None:
        # The digest and expiry, by name. An empty digest makes the first pass report a name without a value.
        self._given = dict.fromkeys(names, ("", 0))
        # The latest time stamp and expiry, by name. They outlast a removal.
        self._seen: dict[str, tuple[int, int]] = {}
        self._purge_size = _PURGE_SIZE_MIN
        self._held: Values = {}  # what the node has for the names on which it is not believed
        self._node = ""
        self._calm_keepalives = 0

    def begin(self, values: Values, node: str, trouble: str, now_ms: int) -> Values:
        """Take the whole first pass of a connection."""
        doubted, is_same_node = self._held, node == self._node
        self._held, self._node, self._calm_keepalives = {}, node, 0
        taken: Values = {}
        for name, record in (dict.fromkeys([*self._given, *doubted]) | values).items():
            # If the node that gave a value has it no more, it was retracted between the connections.
            is_retracted = record is None and is_same_node and name not in doubted
            if trouble and not is_retracted and self._is_step_back(name, record, now_ms):
                self._held[name] = record
            elif self.change(name, record, now_ms):
                taken[name] = record
        return taken

    def change(self, name: str, record: ReceivedRecord | None, now_ms: int) -> bool:
        """Return whether a live event counts. A node that is behind replays a held name's past."""
        if name in self._held:
            self._held[name] = record
            if record is not None:
                if self._is_step_back(name, record, now_ms):
                    return False
                del self._held[name]
        if record is not None:
            stamp, expires_at = self._seen.get(name, (0, 0))
            self._seen[name] = max(stamp, record.time_stamp), max(expires_at, record.expires_at)
            if len(self._seen) >= self._purge_size:
                self._seen = {each: seen for each, seen in self._seen.items() if seen[1] > now_ms}
                self._purge_size = max(2 * len(self._seen), _PURGE_SIZE_MIN)
        return True

    def keepalive(self, trouble: str, now_ms: int) -> Values:
        """End the values whose expiry the node cannot report, or take all of its own once it is well."""
        self._calm_keepalives = 0 if trouble else self._calm_keepalives + 1
        if self._calm_keepalives >= CALM_KEEPALIVES_MIN:
            held, self._held = self._held, {}
            return held
        return {name: None for name in self._held if name in self._given and self._given[name][1] <= now_ms}

    def give(self, name: str, record: ReceivedRecord | None) -> bool:
        """Remember the value of `name`, and return whether it has changed."""
        before = self._given.pop(name, None)
        if record is not None:
            self._given[name] = record.digest, record.expires_at
        return (record and record.digest) != (before and before[0])

    def _is_step_back(self, name: str, record: ReceivedRecord | None, now_ms: int) -> bool:
        stamp, expires_at = self._seen.get(name, (0, 0))
        digest, _ = self._given.get(name, (None, 0))
        if expires_at <= now_ms or digest == (record and record.digest):
            return False
        return record is None or record.time_stamp <= stamp
