"""What a client remembers about its nodes, and the probes that keep that up to date.

Each node has a `State`, and requests go to the first node in the best state. A request sets the state of
its node. So does a probe, except that it takes two good probes to make a node `WELL` again: a node that has
just come back needs a moment to fetch what it has missed.

A probe is `GET /readyz` on a connection and in a thread of its own. A node has at most one probe at a time.
Only calls start probes, so an unused client has no threads. A client with one address never probes.
"""

import http.client
import math
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import closing
from enum import IntEnum, auto

import msgspec

from node.client.request import BadOption, NodeAddress, connect, send_unchecked, trouble_in
from node.http_client.errors import NodeUnreachable

# A node that leaves a request unanswered for this long gets a probe.
QUIET_S = 2.0

# How long a caller waits for a probe. TCP repeats a lost SYN after one second.
PROBE_S = 1.5

# The other nodes are probed only if the quiet node takes longer than this.
_HEAD_START_S = 0.3

# A node that has answered this recently needs no probe.
_FRESH_S = 1.0

# The least time between two probes of a node that is not well.
RECHECK_S = 2.0


class State(IntEnum):
    WELL = auto()  # also a node that was never asked
    RECOVERING = auto()  # It was not well, and has passed one probe since.
    TROUBLED = auto()  # It answers, but is full or isolated, or refuses posts.
    FAILED = auto()  # It did not answer.


class _Known(msgspec.Struct):
    """The times are those of `time.monotonic`."""

    state: State = State.WELL
    judged_s: float = -math.inf
    heard_s: float = -math.inf
    lost_s: float = -math.inf  # when `is_lost` last found it lost; reset by any answer
    is_probed: bool = False

    def set(self, state: State) -> None:
        self.state = state
        self.judged_s = time.monotonic()
        if state is State.FAILED:
            self.heard_s = -math.inf
        else:
            self.heard_s = self.judged_s
            self.lost_s = -math.inf

    def rank(self) -> tuple[State, float]:
        """Return the key to sort by. Failed nodes take turns."""
        return self.state, self.judged_s if self.state is State.FAILED else 0.0


class NodeHealth:
    """The states of a client's nodes. Threads may share it."""

    def __init__(self) -> None:
        self._known = defaultdict[str, _Known](_Known)
        self._changed = threading.Condition()

    def order(self, addresses: Sequence[NodeAddress]) -> list[NodeAddress]:
        """Return the addresses, best first, without waiting. Start the probes that are due."""
        if len(addresses) == 1:
            return list(addresses)
        with self._changed:
            self._recheck(addresses)
            return sorted(addresses, key=lambda address: self._known[address.node].rank())

    def answered(self, address: NodeAddress, trouble: str) -> None:
        """Note a response. `trouble` is what the node has said about itself; empty if it is well."""
        self._set(address, State.TROUBLED if trouble else State.WELL)

    def failed(self, address: NodeAddress) -> None:
        self._set(address, State.FAILED)

    def silent_s(self, address: NodeAddress) -> float:
        """Return the time since the node last answered any request; infinity if it has failed since."""
        with self._changed:
            return time.monotonic() - self._known[address.node].heard_s

    def is_lost(self, address: NodeAddress, addresses: Sequence[NodeAddress]) -> bool:
        """Return whether this node fails a probe while another answers. This takes at most `PROBE_S`.

        If all are silent, the cause may be the client's own network, and leaving the node would not help.
        """
        others = [each for each in addresses if each.node != address.node]
        if not others or self.silent_s(address) < _FRESH_S:
            return False
        began_s = time.monotonic()

        def has_answered(each: NodeAddress) -> bool:
            return self._known[each.node].heard_s >= began_s

        def is_decided() -> bool:
            if has_answered(address):
                return True
            if self._is_probed(address):
                return False
            return any(map(has_answered, others)) or not any(map(self._is_probed, others))

        with self._changed:
            known = self._known[address.node]
            if began_s - known.lost_s < QUIET_S:  # Another thread has just found out.
                return True
            self._start_probes([address])
            self._changed.wait_for(lambda: not self._is_probed(address), _HEAD_START_S)
            if has_answered(address):
                return False
            self._start_probes(others)
            self._changed.wait_for(is_decided, began_s + PROBE_S - time.monotonic())
            if has_answered(address) or not any(map(has_answered, others)):
                return False
            # The request must not move to a node that is just as silent.
            if time.monotonic() - began_s > _HEAD_START_S:
                self._fail_unanswered(others, began_s)
            known.lost_s = time.monotonic()
            return True

    def has_better(self, address: NodeAddress, addresses: Sequence[NodeAddress]) -> bool:
        """Return whether another node is well now. This takes at most `PROBE_S`.

        It does not wait for nodes that are known to be unwell, so the last survivor serves without delay.
        """
        others = [each for each in addresses if each.node != address.node]
        began_s = time.monotonic()

        def is_well(each: NodeAddress) -> bool:
            known = self._known[each.node]
            return known.state <= State.RECOVERING and known.heard_s >= began_s

        with self._changed:
            self._recheck(others)
            hopeful = [each for each in others if self._known[each.node].state <= State.RECOVERING]
            self._start_probes(hopeful)
            if not self._changed.wait_for(lambda: not any(map(self._is_probed, hopeful)), PROBE_S):
                self._fail_unanswered(hopeful, began_s)
            return any(map(is_well, hopeful))

    def check_best(self, addresses: Sequence[NodeAddress]) -> None:
        """Probe the best node, and bring `order` up to date. This is for work that cannot move once begun."""
        best = self.order(addresses)[0]
        if self.is_lost(best, addresses):
            self.failed(best)
        elif self._is_troubled(best):
            self.has_better(best, addresses)

    def _is_troubled(self, address: NodeAddress) -> bool:
        with self._changed:
            return self._known[address.node].state is State.TROUBLED

    def _set(self, address: NodeAddress, state: State) -> None:
        with self._changed:
            self._known[address.node].set(state)

    def _is_probed(self, address: NodeAddress) -> bool:
        return self._known[address.node].is_probed

    def _fail_unanswered(self, addresses: Sequence[NodeAddress], since_s: float) -> None:
        for address in addresses:
            known = self._known[address.node]
            if known.is_probed and known.heard_s < since_s:
                known.set(State.FAILED)

    def _recheck(self, addresses: Sequence[NodeAddress]) -> None:
        for address in addresses:
            known = self._known[address.node]
            if known.state is not State.WELL and time.monotonic() - known.judged_s >= RECHECK_S:
                self._start_probes([address])

    def _start_probes(self, addresses: Sequence[NodeAddress]) -> None:
        for address in addresses:
            if self._is_probed(address):
                continue
            try:
                threading.Thread(target=self._probe, args=[address], name="dayfly-probe", daemon=True).start()
            except RuntimeError:  # Python starts no thread while it exits, and `atexit` may still post.
                return
            self._known[address.node].is_probed = True  # The thread cannot end before we release the lock.

    def _probe(self, address: NodeAddress) -> None:
        state = State.FAILED
        try:
            state = _probed_state(address)
        finally:
            with self._changed:
                known = self._known[address.node]
                if state is State.WELL and known.state > State.RECOVERING:
                    state = State.RECOVERING
                known.set(state)
                known.is_probed = False
                self._changed.notify_all()


def _probed_state(address: NodeAddress) -> State:
    try:
        with closing(address.connection(PROBE_S)) as connection:
            connect(address, connection)
            with send_unchecked(
                address, connection, "GET", "/readyz", None, {"prefer": "health"}
            ) as response:
                text = response.read(4096)
    except (NodeUnreachable, BadOption, OSError, http.client.HTTPException):
        return State.FAILED
    if text.startswith(b"catching up") or b"posts are refused" in text or trouble_in(response):
        return State.TROUBLED
    # A proxy answers 5xx for a node that is gone. Its 4xx only means that it hides this route.
    return State.FAILED if response.status >= 500 else State.WELL
