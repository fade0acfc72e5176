"""One request to one node: its turn, its connection, and the wait for its response.

A request is in one of three phases, which differ in what a silent node costs:

- Before it is sent, it leaves a node that `NodeHealth.is_lost`.
- After it is sent, it leaves that node only with `Repeat.ANY_TIME`, because a frozen node may run the request
  when it thaws. Any other request waits `timeout_s`, so it makes sure beforehand that the node answers.
- While its body is read, the same holds until the caller asks to `wait_patiently`.

In each phase, a cancellation resets the connection, and nothing more is sent.
"""

import http.client
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from contextlib import contextmanager
from enum import Enum, auto

import msgspec

from dayfly.client.cancellation import CURRENT, CallCancelled, check_cancelled, interruptible
from dayfly.client.http.health import QUIET_S, NodeHealth
from dayfly.client.http.patient_socket import PatientSocket
from dayfly.client.http.policy import Patience, is_node_unwell
from dayfly.client.http.pool import Connection, ConnectionPool
from dayfly.client.request import (
    HEALTH_HEADER,
    NodeAddress,
    NodeResponse,
    NodeSilent,
    connect,
    reconnect_as_local,
    refusal_of,
    send_unchecked,
    trouble_in,
)
from node.http_client.advice import TIMEOUT_ADVICE
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.http_client.media_types import JSON, NDJSON

# A body up to this size is sent in one write with the head.
_JOIN_BYTES_MAX = 32 * 1024

# A request that cannot move once it is sent may wait this share of its timeout for the probes on a slow link.
_PROBE_SHARE = 0.25


class Repeat(Enum):
    """When a request that may have arrived can be sent again."""

    NEVER = auto()  # It would take effect twice.
    AFTER_FAILURE = auto()  # It may run twice, but would undo later changes if it ran late.
    ANY_TIME = auto()  # It may run twice, and late. Only such a request uses a kept connection.


class Request(msgspec.Struct, frozen=True):
    """A request that `is_long`, such as a transfer, neither waits for others nor delays them.

    Any other waits for its turn, and gives that up after a silence, since it has turned out to be long.

    One that `keeps_turn` always waits, and delays others until its response begins. Otherwise a hundred
    watches would pile up at a busy node, and exceed its limit on connections from one address.

    Attributes:
        patience: what the transport waits for when no node serves the request.
        check: reads a response whose status is good. What it raises counts as the node's answer.
        wait_s: how long a crowded node may keep the request in line. With 0 it refuses immediately, so that
            the caller can ask another node.
        work_s: how long the node may work before it answers. Beyond `timeout_s`, it must answer probes.
    """

    method: str
    path: str
    body: bytes | Iterable[bytes] | None
    headers: Mapping[str, str]
    repeat: Repeat
    is_long: bool = False
    keeps_turn: bool = False
    patience: Patience = Patience.STARTUP
    check: Callable[[NodeResponse], None] | None = None
    wait_s: float = 0.0
    work_s: float = 0.0


def _has_receipts(request: Request, response: http.client.HTTPResponse) -> bool:
    """Return whether a node has answered each item of a batch. Its status is then that of the worst one."""
    kind = response.headers.get("content-type")
    if request.path.startswith("/v1/file-batches"):
        return kind == JSON and HEALTH_HEADER in response.headers  # A proxy's error may be JSON too.
    return kind == NDJSON


class NodeLost(NodeSilent):
    """The client has left a silent node for another that answers."""


class Exchange(msgspec.Struct, kw_only=True):
    """Call `open` once.

    Attributes:
        addresses: the nodes to which the caller could go instead. `address` may be among them.
        on_socket: receives the socket, so that another thread can shut it down. It is then never kept.
        closed: set before that shutdown, so that the node is not blamed for it.
        was_sent: whether the node may have received the request.
        trouble: what the node has said about itself, also with a refusal.
        incomplete: why the answer may be outdated: `full`, `full-peer`, `damaged`, `behind` or "".
    """

    pool: ConnectionPool
    health: NodeHealth
    address: NodeAddress
    addresses: Sequence[NodeAddress]
    request: Request
    timeout_s: float
    on_socket: Callable[[socket.socket], None] | None = None
    closed: threading.Event | None = None
    was_sent: bool = False
    trouble: str = ""
    incomplete: str = ""
    _turn: threading.Event | None = None
    _connection: Connection | None = None
    _response: http.client.HTTPResponse | None = None
    _may_keep: bool = False

    @contextmanager
    def open(self) -> Generator[NodeResponse]:
        """Yield the response once its head has arrived. Raises NodeRefused, NodeUnreachable or BadOption."""
        check_cancelled()
        try:
            response = self._begin()
            try:
                yield response
            finally:
                if response.is_broken:
                    self._may_keep = False
                    # A healthy node also ends a long response, if it lacks a file's bytes or is read slowly.
                    if not self.request.is_long:
                        self._note_failure("its response broke off")
                elif not self.request.is_long:
                    self.health.ended_answer(self.address, self.trouble)
        except CallCancelled:
            is_unanswered = self._response is None
            self._may_keep = False
            self._release()
            if is_unanswered:
                # Without this probe, a program whose deadlines are short would never leave a silent node.
                self.health.is_lost(self.address, self.addresses)
            raise
        finally:
            self._release()

    def _begin(self) -> NodeResponse:
        try:
            self._wait_for_turn()
            if self.request.repeat is not Repeat.ANY_TIME:
                self._leave_if_lost(_PROBE_SHARE * self.timeout_s)
            response = self._respond()
            if self.request.check is not None:
                self.request.check(response)
        except NodeUnreachable as error:
            self._may_keep = False
            self._note_failure(str(error))
            raise
        except NodeRefused as refused:
            if not is_node_unwell(refused):
                self.health.answered(self.address, self.trouble)
            elif refused.code:
                self.health.answered(self.address, refused.code)
            else:  # A proxy has answered for a node that is gone.
                self.health.failed(self.address, f"HTTP status {refused.status}")
            raise
        finally:
            self._end_turn()
        if self.request.is_long:
            self.health.answered(self.address, self.trouble)
        else:
            self.health.began_answer(self.address, self.trouble)
        return response

    def _wait_for_turn(self) -> None:
        if self.request.is_long and not self.request.keeps_turn:
            return
        self._turn = threading.Event()
        self.pool.enqueue(self.address, self._turn)
        began_s = time.monotonic()
        while not self._turn.is_set():
            with interruptible(self._turn.set):
                has_turn = self._turn.wait(min(QUIET_S, self.timeout_s))
            self._leave_if_lost()
            silent_s = min(time.monotonic() - began_s, self.health.silent_s(self.address))
            if not has_turn and silent_s >= self.timeout_s:
                raise NodeSilent(f"no node answers at {self.address.label} (timed out){TIMEOUT_ADVICE}")

    def _end_turn(self) -> None:
        if self._turn is not None:
            self.pool.dequeue(self.address, self._turn)
            self._turn = None

    def _respond(self) -> NodeResponse:
        uses_pool = self.request.repeat is Repeat.ANY_TIME and self.on_socket is None
        if uses_pool and (kept := self.pool.take(self.address)):
            try:
                return self._send(kept, may_keep=True)
            except NodeSilent:
                raise
            except NodeUnreachable:  # The node has closed the idle connection, or has restarted.
                self._release()
            except NodeRefused as refused:
                # A command's credentials belong to its connection, and so does the source address.
                if refused.status != 401 and refused.code != "local-only":
                    raise
                self._may_keep = False
                self._release()
        connection = self._connect()
        try:
            return self._send(connection, may_keep=uses_pool)
        except NodeRefused as refused:
            if refused.code != "local-only":
                raise
            self._may_keep = False
            if not reconnect_as_local(connection.http):
                raise
        return self._send(self._wrapped(connection.http), may_keep=False)

    def _connect(self) -> Connection:
        """Return a new connection.

        A connect cannot be resumed, so each attempt on a slow node gets twice the time of the one before.
        """
        deadline_s = time.monotonic() + self.timeout_s
        limit_s = self.timeout_s
        resolver = self.health.resolver
        # Only between two attempts can the request go to another node, or notice a cancellation.
        if len(resolver.expand(self.addresses)) > 1 or CURRENT.get() is not None:
            limit_s = min(QUIET_S, self.timeout_s)
        while True:
            check_cancelled()
            opened = self.address.connection(limit_s)  # A BadOption goes before a failed lookup.
            if (dialled := resolver.to_dial(self.address)) is not self.address:
                opened = dialled.connection(limit_s)
            began_s = time.monotonic()
            try:
                connect(self.address, opened)
                return self._wrapped(opened)
            except NodeUnreachable:
                opened.close()
                has_timed_out = time.monotonic() - began_s >= 0.9 * limit_s
                if not has_timed_out or time.monotonic() >= deadline_s:
                    raise
                self._leave_if_lost()
                limit_s = min(2 * limit_s, deadline_s - time.monotonic())
                if limit_s <= 0:
                    raise

    def _wrapped(self, opened: http.client.HTTPConnection) -> Connection:
        sock = PatientSocket(opened.sock)
        opened.sock = sock
        return Connection(opened, sock, self.address.trust())

    def _send(self, connection: Connection, *, may_keep: bool) -> NodeResponse:
        request = self.request
        self._connection = connection
        if self.on_socket is not None:
            self.on_socket(connection.sock.plain)
        overtime_s = self._overtime_s if request.work_s > self.timeout_s else None
        connection.sock.set_patience(self.timeout_s, self._on_silence, overtime_s)
        if isinstance(request.body, bytes) and 0 < len(request.body) <= _JOIN_BYTES_MAX:
            connection.sock.join_next_writes()
        wait_s = int(min(request.wait_s, self.timeout_s / 2))  # The refusal must come before the timeout.
        wait = f"wait={wait_s}" if wait_s > 0 else ""
        preferences = filter(None, (request.headers.get("prefer"), wait, "health"))
        headers = {**request.headers, "prefer": ", ".join(preferences)}
        self.was_sent = True
        response = send_unchecked(
            self.address, connection.http, request.method, request.path, request.body, headers
        )
        self._response = response
        self.trouble = trouble_in(response)
        self.incomplete = response.headers.get("dayfly-incomplete", "")
        is_refused = response.status >= 400 and not _has_receipts(request, response)
        refusal = refusal_of(self.address, response) if is_refused else None
        self._may_keep = may_keep
        if refusal is not None:
            raise refusal
        return NodeResponse(self.address, response, connection.sock.set_patience)

    def _on_silence(self, is_sending: bool) -> None:
        if is_sending:  # Our own request fills the link, so a probe would fail by chance.
            self.health.heard(self.address)
        elif self.request.repeat is Repeat.ANY_TIME:
            self._leave_if_lost()
        if not self.request.keeps_turn:
            self._end_turn()

    def _overtime_s(self, waited_s: float) -> float:
        """Probe the node, and return how much longer it may work. A failed probe leaves it no overtime."""
        left_s = min(self.request.work_s - waited_s, self.timeout_s - self.health.silent_s(self.address))
        self.health.probe_soon(self.address)
        return left_s

    def _leave_if_lost(self, wait_s: float = 0.0) -> None:
        if self.health.is_lost(self.address, self.addresses, wait_s):
            self.pool.discard(self.address)
            if self._connection is not None:
                self._connection.sock.abandon()
            raise NodeLost(f"no node answers at {self.address.label} (it has failed a probe){TIMEOUT_ADVICE}")

    def _note_failure(self, why: str) -> None:
        if self.closed is not None and self.closed.is_set():
            return
        self.health.failed(self.address, why)
        self.pool.discard(self.address)

    def _release(self) -> None:
        """Keep the connection if its response was read to the end, and close it otherwise."""
        connection, response = self._connection, self._response
        is_reusable = False
        if response is not None:
            is_read = response.length == 0 or (response.chunked and response.isclosed())
            is_reusable = self._may_keep and is_read and not response.will_close
            response.close()
        self._connection = self._response = None
        self._may_keep = False
        if connection is None:
            return
        connection.sock.set_patience(self.timeout_s)  # An idle connection must not hold the request's text.
        if is_reusable:
            self.pool.keep(self.address, connection)
        else:
            connection.http.close()
