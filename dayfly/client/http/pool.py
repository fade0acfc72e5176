"""The connections that a client keeps open, and the limit on its requests in progress."""

import http.client
import os
import threading
import time
from collections import defaultdict, deque
from collections.abc import Hashable
from typing import NamedTuple

from dayfly.client.http.patient_socket import PatientSocket
from dayfly.client.request import NodeAddress

# For each node, this many connections are kept, and this many short requests run at once. A node takes
# 64 connections from one address.
CONNECTIONS_MAX = 16

# Well below the idle timeouts of nodes and of common proxies.
IDLE_S_MAX = 10.0


class Connection(NamedTuple):
    """An open connection. `trust` is what `NodeAddress.trust` returned when it was opened."""

    http: http.client.HTTPConnection
    sock: PatientSocket
    trust: Hashable


class ConnectionPool:
    """Threads may share a pool. It belongs to the process that made it."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self._lock = threading.RLock()  # A signal handler may post while its thread is in here.
        self._is_closed = False
        # Each connection has the time at which it became idle. The oldest comes first.
        self._idle = defaultdict[NodeAddress, deque[tuple[float, Connection]]](deque)
        # The first `CONNECTIONS_MAX` requests of a queue run, and their events are set.
        self._queues = defaultdict[str, list[threading.Event]](list)

    def take(self, address: NodeAddress) -> Connection | None:
        """Return the connection that was used last, or None if there is no usable one."""
        trust = address.trust()
        with self._lock:
            self._close_expired()
            idle = self._idle[address]
            while idle:
                _, connection = idle.pop()
                if connection.trust == trust:
                    return connection
                connection.http.close()
        return None

    def keep(self, address: NodeAddress, connection: Connection) -> None:
        with self._lock:
            idle = self._idle[address]
            if self._is_closed or len(idle) >= CONNECTIONS_MAX:
                connection.http.close()
            else:
                idle.append((time.monotonic(), connection))

    def discard(self, address: NodeAddress) -> None:
        """Close the idle connections to a node."""
        with self._lock:
            for _, connection in self._idle.pop(address, ()):
                connection.http.close()

    def enqueue(self, address: NodeAddress, turn: threading.Event) -> None:
        """Set `turn` as soon as a request may run. Unlike a semaphore, a queue lets no thread starve."""
        with self._lock:
            queue = self._queues[address.label]
            queue.append(turn)
            if len(queue) <= CONNECTIONS_MAX:
                turn.set()

    def dequeue(self, address: NodeAddress, turn: threading.Event) -> None:
        """Make room for the next request. This does nothing if `turn` is not in the queue."""
        with self._lock:
            queue = self._queues[address.label]
            if turn in queue:
                queue.remove(turn)
                if len(queue) >= CONNECTIONS_MAX:
                    queue[CONNECTIONS_MAX - 1].set()

    def close(self) -> None:
        """Close the idle connections now, and the others when their requests end."""
        if self.pid != os.getpid():
            self._abandon()
            return
        with self._lock:
            self._is_closed = True
            for address in list(self._idle):
                self.discard(address)

    def _abandon(self) -> None:
        """Forget the parent's connections after a fork, without its lock, which may be held for ever.

        They are not closed: a daemon closes all inherited files, and their numbers may be in use again.
        """
        for idle in list(self._idle.values()):
            for _, connection in idle:
                connection.sock.plain.detach()

    def _close_expired(self) -> None:
        oldest_s = time.monotonic() - IDLE_S_MAX
        for idle in list(self._idle.values()):
            while idle and idle[0][0] < oldest_s:
                idle.popleft()[1].http.close()
