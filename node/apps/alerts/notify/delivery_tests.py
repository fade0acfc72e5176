"""The state of `dayfly notify test`, for which each node in line sends one message."""

from collections import deque
from collections.abc import Mapping
from typing import Final

from cluster.protocol.engine_io import Now
from node.apps.alerts.notify.notification_log import TestRequest, Ticket

# A node answers no older request.
TEST_MS: Final = 90_000

_KEPT_MAX: Final = 8


class DeliveryTests:
    """The tests of one rule. `pending` has the ids of those that this node has yet to send."""

    def __init__(self, node_id: str) -> None:
        self.pending = deque[str](maxlen=_KEPT_MAX)
        self._node_id = node_id
        self._results: dict[str, dict[str, str | None]] = {}  # of this node's requests, by id and node

    def begin(self, line: list[Ticket], now: Now) -> TestRequest:
        """Return a request to the nodes in line, and collect its results from now on."""
        request = TestRequest(f"{self._node_id[:8]}-{now.wall_ms}", tuple(ticket.node for ticket in line))
        self._results[request.id] = dict.fromkeys(request.nodes)
        if len(self._results) > _KEPT_MAX:
            del self._results[next(iter(self._results))]
        return request

    def apply_request(self, request: TestRequest, time_stamp: int, now: Now) -> None:
        if self._node_id in request.nodes and now.wall_ms < time_stamp + TEST_MS:
            self.pending.append(request.id)

    def apply_result(self, id: str, node: str, error: str) -> None:
        if id in self._results:
            self._results[id][node] = error

    def results(self, id: str, tickets: Mapping[str, Ticket]) -> dict[str, str | None]:
        """Return each node's error by its name: empty after a success, and None before it has answered."""
        results: dict[str, str | None] = {}
        for node, error in self._results.get(id, {}).items():
            name = tickets[node].name if node in tickets else node[:8]
            if name in results:
                name = f"{name}-{node[:4]}"
            results[name] = error
        return results
