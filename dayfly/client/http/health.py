"""What a client remembers about its nodes, and the probes that keep that up to date.

Each node has a `State`, and requests go to the first node in the best state. A request sets the state of
its node. So does a probe, except that it takes two good probes to make a node `WELL` again: a node that has
just come back needs a moment to fetch what it has missed.

A probe is `GET /readyz` on a connection and in a thread of its own. A node has at most one probe at a time.
Only calls start probes, so an unused client has no threads. A client with one address probes only while
its node checks a large file.

On a slow link, a probe outlasts its caller's wait, and its result serves the next caller. Whether a probe is
late is judged by the probes of the other nodes, so no constant has to fit both a LAN and a satellite. So
failover takes longer there, but a node is not left for the slowness of a link that all nodes share.

Each address of a host name counts as a node. The methods take lists of names, and expand them.
"""

import http.client
import math
import threading
import time
from collections import defaultdict
from collections.abc import Collection, Generator, Sequence
from contextlib import closing, contextmanager
from enum import IntEnum, auto

import msgspec

from dayfly.client.http.log import log_change, may_log_change
from dayfly.client.http.resolver import Resolver
from dayfly.client.request import BadOption, NodeAddress, connect, send_unchecked, trouble_in
from node.http_client.errors import CATCHING_UP, NodeUnreachable

# A node that leaves a request unanswered for this long gets a probe.
QUIET_S = 2.0

# How long a caller waits for a probe. TCP repeats a lost SYN after one second.
PROBE_S = 1.5

# How long a probe waits for each of its round trips, of which HTTPS needs three.
PROBE_STEP_S = 5.0

# On a slow link, a probe is late once it has taken this many times as long as that of another node.
_LATE_FACTOR = 2

# The other nodes are probed only if the quiet node takes longer than this.
_HEAD_START_S = 0.3

# A node that has answered this recently needs no probe.
_FRESH_S = 1.0

# The least time between two probes of a node that is not well.
RECHECK_S = 2.0

_SILENT = "it has not answered a probe in time"


class State(IntEnum):
    WELL = auto()  # also a node that was never asked
    RECOVERING = auto()  # It was not well, and has passed one probe since.
    BEHIND = auto()  # It is fetching a backlog, so it takes writes as well as any, but reads may be stale.
    TROUBLED = auto()  # It answers, but is full or isolated, or refuses posts.
    FAILED = auto()  # It did not answer.


# The last logged state of each node that is not well, by label. All clients share it, because a log handler
# may post each line with a new client. It has no lock, because a race costs only a repeated line.
_logged: dict[str, State] = {}


class _Known(msgspec.Struct):
    """The times are those of `time.monotonic`."""

    state: State = State.WELL
    judged_s: float = -math.inf
    heard_s: float = -math.inf
    lost_s: float = -math.inf  # when `is_lost` last found it lost; reset by any answer
    doubted_s: float = math.inf  # when the first probe since its last answer began
    probe_took_s: float = 0.0  # the duration of its last answered probe
    is_probed: bool = False

    def set(self, state: State) -> None:
        self.state = state
        self.judged_s = time.monotonic()
        if state is State.FAILED:
            self.heard_s = -math.inf
        else:
            self.heard_s = self.judged_s
            self.lost_s = -math.inf
            self.doubted_s = math.inf

    def rank(self, *, is_write: bool) -> tuple[State, float]:
        """Return the key to sort by. Failed nodes take turns."""
        if is_write and self.state is State.BEHIND:
            return State.WELL, 0.0
        return self.state, self.judged_s if self.state is State.FAILED else 0.0


class NodeHealth:
    """The states of a client's nodes. Threads may share it."""

    def __init__(self) -> None:
        self._known = defaultdict[str, _Known](_Known)
        self._changed = threading.Condition()
        self._unlogged = list[tuple[NodeAddress, str]]()
        self.resolver = Resolver()

    def candidates(self, addresses: Sequence[NodeAddress]) -> list[NodeAddress]:
        """Return the expanded addresses in the given order. This may wait for DNS."""
        self.resolver.renew()
        if self.state(addresses[0]) is not State.FAILED:  # A lookup that fails can take seconds.
            self.resolver.prepare(addresses[0])
        return self.resolver.expand(addresses)

    def order(self, addresses: Sequence[NodeAddress], *, is_write: bool = False) -> list[NodeAddress]:
        """Return the expanded addresses, best first. Start the lookups and probes that are due."""
        self.resolver.renew()  # A probe carries the credentials too.
        expanded = self.resolver.expand(addresses)
        if len(expanded) == 1:
            return expanded
        with self._changed:
            self._recheck(expanded)
            return sorted(expanded, key=lambda address: self._known[address.label].rank(is_write=is_write))

    def best(
        self,
        addresses: Sequence[NodeAddress],
        tried: Collection[NodeAddress] = (),
        *,
        in_order: bool = False,
        is_write: bool = False,
    ) -> NodeAddress | None:
        """Return the best address that was not tried, or with `in_order` the first. This may wait for DNS."""
        self.resolver.renew()
        if tried and all(each in tried for each in self.resolver.expand(addresses)):
            self.resolver.wait(addresses, PROBE_S)
        while True:
            ranked = self.resolver.expand(addresses) if in_order else self.order(addresses, is_write=is_write)
            best = next((each for each in ranked if each not in tried), None)
            if best is None or not self.resolver.prepare(best):
                return best

    def answered(self, address: NodeAddress, trouble: str) -> None:
        """Note a response. `trouble` is what the node has said about itself; empty if it is well."""
        with self._changing():
            self._set(address, _state_of(trouble), trouble)

    def began_answer(self, address: NodeAddress, trouble: str) -> None:
        """Like `answered`, but leave the log to `ended_answer`, because the body may still break off."""
        with self._changing():
            self._known[address.label].set(_state_of(trouble))

    def ended_answer(self, address: NodeAddress, trouble: str) -> None:
        """Log what `began_answer` has noted, unless the node's state has changed since."""
        state = _state_of(trouble)
        with self._changing():
            if self._known[address.label].state is state and may_log_change():
                self._note_change(address, state, trouble)

    def heard(self, address: NodeAddress) -> None:
        """Note a sign of life that says nothing about the node's state."""
        with self._changed:
            known = self._known[address.label]
            known.heard_s = time.monotonic()
            known.doubted_s = math.inf

    def failed(self, address: NodeAddress, why: str = "it has not completed a request") -> None:
        with self._changing():
            self._set(address, State.FAILED, why)

    def probe_soon(self, address: NodeAddress) -> None:
        with self._changed:
            self._start_probes([address])

    def state(self, address: NodeAddress) -> State:
        with self._changed:
            return self._known[address.label].state

    def silent_s(self, address: NodeAddress) -> float:
        """Return the time since the node last answered any request; infinity if it has failed since."""
        with self._changed:
            return time.monotonic() - self._known[address.label].heard_s

    def is_lost(self, address: NodeAddress, addresses: Sequence[NodeAddress], wait_s: float = 0.0) -> bool:
        """Return whether this node fails a probe while another answers.

        On a fast link this takes at most `PROBE_S`, or `wait_s` if that is longer and all are still silent.
        If all are silent, the cause may be the client's own network, and leaving the node would not help.
        """
        others = self._others(address, addresses)
        if not others or self.silent_s(address) < _FRESH_S:
            return False
        began_s = time.monotonic()

        def has_answered(each: NodeAddress) -> bool:
            return self._known[each.label].heard_s >= began_s

        def is_decided() -> bool:
            if has_answered(address):
                return True
            if self._is_probed(address):
                return False
            return any(map(has_answered, others)) or not any(map(self._is_probed, others))

        with self._changing():
            known = self._known[address.label]
            if began_s - known.lost_s < QUIET_S:  # Another thread has just found out.
                return True
            self._start_probes([address])
            self._changed.wait_for(lambda: not self._is_probed(address), _HEAD_START_S)
            if has_answered(address):
                return False
            self._start_probes(others)
            self._changed.wait_for(is_decided, began_s + PROBE_S - time.monotonic())
            if any(self._known[each.label].heard_s >= known.doubted_s for each in others):
                # The link is slow, but the decision is near. The caller would ask again only after `QUIET_S`.
                wait_s = max(wait_s, PROBE_STEP_S)
            self._changed.wait_for(
                lambda: is_decided() or self._is_outrun(address, others), began_s + wait_s - time.monotonic()
            )
            if has_answered(address) or not self._is_outrun(address, others):
                return False
            # The request must not move to a node that is just as silent.
            if time.monotonic() - began_s > _HEAD_START_S:
                self._fail_unanswered(others, known.doubted_s)
            self._set(address, State.FAILED, _SILENT)
            known.lost_s = time.monotonic()
            return True

    def has_better(self, address: NodeAddress, addresses: Sequence[NodeAddress]) -> bool:
        """Return whether another node is well now, or only behind while this one is worse.

        On a fast link, this takes at most `PROBE_S`. It does not wait for nodes that are known to be no
        better, so the last survivor serves without delay.
        """
        enough = State.BEHIND if self.state(address) > State.BEHIND else State.RECOVERING
        others = self._others(address, addresses)
        began_s = time.monotonic()

        def is_well(each: NodeAddress) -> bool:
            known = self._known[each.label]
            return known.state <= enough and known.heard_s >= began_s

        def have_ended() -> bool:
            return not any(map(self._is_probed, hopeful))

        with self._changing():
            self._recheck(others)
            hopeful = [each for each in others if self._known[each.label].state <= enough]
            self._start_probes(hopeful)
            if not self._changed.wait_for(have_ended, _HEAD_START_S):
                # This node answers, so its probe shows how slow the link is.
                self._start_probes([address])
                self._changed.wait_for(lambda: have_ended() or not self._is_probed(address), 3 * PROBE_STEP_S)
                wait_s = max(PROBE_S, _LATE_FACTOR * self._known[address.label].probe_took_s)
                self._changed.wait_for(have_ended, began_s + wait_s - time.monotonic())
                self._fail_unanswered(hopeful, began_s)
            return any(map(is_well, hopeful))

    def check_best(self, addresses: Sequence[NodeAddress], *, is_write: bool) -> None:
        """Probe the best node, and bring `order` up to date. This is for work that cannot move once begun."""
        best = self.best(addresses, is_write=is_write)
        assert best is not None
        unfit = (State.TROUBLED,) if is_write else (State.TROUBLED, State.BEHIND)
        if not self.is_lost(best, addresses) and self.state(best) in unfit:
            self.has_better(best, addresses)

    def _others(self, address: NodeAddress, addresses: Sequence[NodeAddress]) -> list[NodeAddress]:
        return [each for each in self.resolver.expand(addresses) if each.label != address.label]

    def _is_outrun(self, address: NodeAddress, others: Sequence[NodeAddress]) -> bool:
        """Return whether the node's probe has failed or is late, and another node has answered meanwhile."""
        known = self._known[address.label]
        for each in others:
            other = self._known[each.label]
            # If the other probe fits into one wait, the caller's `PROBE_S` was time enough.
            is_fast = _HEAD_START_S + other.probe_took_s <= PROBE_S
            is_late = time.monotonic() - known.doubted_s >= _LATE_FACTOR * other.probe_took_s
            if other.heard_s >= known.doubted_s and (is_fast or is_late or not known.is_probed):
                return True
        return False

    @contextmanager
    def _changing(self) -> Generator[None]:
        """Hold the lock, and log the changes afterwards: a handler may block, or use this client."""
        with self._changed:
            yield
            changes = self._unlogged
            self._unlogged = []
        for address, problem in changes:
            log_change(address, problem)

    def _set(self, address: NodeAddress, state: State, why: str) -> None:
        self._known[address.label].set(state)
        if state is State.FAILED:
            self.resolver.refresh(address)
        if may_log_change():
            self._note_change(address, state, why)

    def _note_change(self, address: NodeAddress, state: State, why: str) -> None:
        """Queue a line for the log, unless this process has already logged that state."""
        if state is State.WELL:
            of_address = _logged.pop(address.label, None)
            # A name may have failed before its addresses were known. The first that answers ends that.
            of_name = _logged.pop(address.node, None)
            if of_address or of_name:
                self._unlogged.append((address, ""))
        elif state not in (_logged.get(address.label), State.RECOVERING):
            _logged[address.label] = state
            problem = "has failed" if state is State.FAILED else "is unhealthy"
            self._unlogged.append((address, f"{problem}: {why}"))

    def _is_probed(self, address: NodeAddress) -> bool:
        return self._known[address.label].is_probed

    def _fail_unanswered(self, addresses: Sequence[NodeAddress], since_s: float) -> None:
        for address in addresses:
            known = self._known[address.label]
            if known.is_probed and known.heard_s < since_s:
                self._set(address, State.FAILED, _SILENT)

    def _recheck(self, addresses: Sequence[NodeAddress]) -> None:
        for address in addresses:
            known = self._known[address.label]
            if known.state is not State.WELL and time.monotonic() - known.judged_s >= RECHECK_S:
                self._start_probes([address])

    def _start_probes(self, addresses: Sequence[NodeAddress]) -> None:
        for address in addresses:
            known = self._known[address.label]
            known.doubted_s = min(known.doubted_s, time.monotonic())
            if known.is_probed:
                continue
            try:
                threading.Thread(target=self._probe, args=[address], name="dayfly-probe", daemon=True).start()
            except RuntimeError:  # Python starts no thread while it exits, and `atexit` may still post.
                return
            known.is_probed = True  # The thread cannot end before we release the lock.

    def _probe(self, address: NodeAddress) -> None:
        began_s = time.monotonic()
        state = State.FAILED
        why = _SILENT
        try:
            state, why = _probed_state(address)
        finally:
            with self._changing():
                known = self._known[address.label]
                if state is State.WELL and known.state > State.BEHIND:
                    state = State.RECOVERING
                if state is not State.FAILED:
                    known.probe_took_s = time.monotonic() - began_s
                # An answer to a request is newer than the failure of a probe that began before it.
                if state is not State.FAILED or known.heard_s < began_s:
                    self._set(address, state, why)
                known.is_probed = False
                self._changed.notify_all()


def _state_of(trouble: str) -> State:
    return {"": State.WELL, "behind": State.BEHIND}.get(trouble, State.TROUBLED)


def _probed_state(address: NodeAddress) -> tuple[State, str]:
    """Probe a node. Return its state, and the reason unless it is well."""
    try:
        with closing(address.connection(max(PROBE_S, PROBE_STEP_S))) as connection:
            connect(address, connection)
            with send_unchecked(
                address, connection, "GET", "/readyz", None, {"prefer": "health"}
            ) as response:
                text = response.read(4096)
    except BadOption:
        return State.FAILED, "its address, the credentials or the file of certificates cannot be used"
    except (NodeUnreachable, OSError, http.client.HTTPException) as error:
        return State.FAILED, str(error)
    if text.startswith(b"catching up"):
        return State.TROUBLED, CATCHING_UP
    trouble = trouble_in(response)
    if b"posts are refused" in text and _state_of(trouble) < State.TROUBLED:
        trouble = "posts are refused"
    if trouble:
        return _state_of(trouble), trouble
    # A proxy answers 5xx for a node that is gone. Its 4xx only means that it hides this route.
    if response.status >= 500:
        return State.FAILED, f"HTTP status {response.status}"
    return State.WELL, ""
