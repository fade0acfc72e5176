"""A socket for `http.client` that tells its owner of a silence, and then goes on waiting.

A timeout of the plain socket cannot do that, because `http.client` cannot resume a response after it.

On a thin link, the kernel's buffer holds a minute's worth of a request. While that buffer drains, the node is
not silent, although no read or write returns.
"""

import io
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from cluster.system import NO_LINGER, tune
from dayfly.client.cancellation import interruptible
from dayfly.client.http.health import QUIET_S
from node.system import unacknowledged_bytes

# A write with TLS returns only when all of it is sent, so a larger one could time out while bytes move.
_TLS_WRITE_BYTES_MAX = 64 * 1024

# The size of a full TLS record. A read with TLS returns one record at most.
_TLS_RECORD_BYTES = 16 * 1024


class PatientSocket:
    """Has the three methods that `http.client` calls on an open connection.

    Attributes:
        plain: the socket itself, with or without TLS.
    """

    def __init__(self, plain: socket.socket) -> None:
        self.plain = plain
        self._timeout_s = 0.0
        self._on_silence: Callable[[bool], None] | None = None
        self._overtime_s: Callable[[float], float] | None = None
        self._unacknowledged = 0  # bytes, at the last silence of this request
        self._holds_next = False
        self._held = b""

    def set_patience(
        self,
        timeout_s: float,
        on_silence: Callable[[bool], None] | None = None,
        overtime_s: Callable[[float], float] | None = None,
    ) -> None:
        """Let each read or write wait `timeout_s`. `on_silence` runs after each `QUIET_S`, and may raise.

        It is told whether the node's machine has taken more of the request since the last call.

        Once that machine has all bytes, `overtime_s` is given the length of the silence so far, first before
        `timeout_s` is over. It returns how much longer to wait at least.
        """
        self._unacknowledged = 0
        self._timeout_s = timeout_s
        self._on_silence = on_silence
        self._overtime_s = overtime_s

    def join_next_writes(self) -> None:
        """Send the next two writes as one. A node then reads the head and a small body in one step."""
        self._holds_next = True

    def sendall(self, data: bytes) -> None:
        if self._holds_next:
            self._holds_next = False
            self._held = data
            return
        rest = memoryview(self._held + data if self._held else data).cast("B")
        self._held = b""
        size_max = _TLS_WRITE_BYTES_MAX if isinstance(self.plain, ssl.SSLSocket) else len(rest)
        while rest:
            rest = rest[self.patiently(self.plain.send, rest[:size_max]) :]

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(_Reader(self))

    def close(self) -> None:
        self.plain.close()

    def abandon(self) -> None:
        """End a read in any thread, and make `close` reset the connection.

        A reset ends the retransmissions, and tells a node that thaws to skip the request.
        """
        tune(self.plain, socket.SOL_SOCKET, "SO_LINGER", NO_LINGER)
        with suppress(OSError):  # It is closed already.
            # `SSLSocket.shutdown` would drop the TLS state, which the other thread still uses.
            socket.socket.shutdown(self.plain, socket.SHUT_RD)

    def patiently(self, transfer: Callable[[memoryview], int], buffer: memoryview) -> int:
        """Call `send` or `recv_into` of the plain socket until it succeeds. Raises TimeoutError."""
        began_s = time.monotonic()
        deadline_s = began_s + self._timeout_s
        left_s = self._timeout_s
        step_s = QUIET_S if self._overtime_s is None else min(QUIET_S, self._timeout_s / 2)
        while True:
            wait_s = min(left_s, step_s)
            if self.plain.gettimeout() != wait_s:
                self.plain.settimeout(wait_s)
            try:
                with interruptible(self.abandon):
                    return transfer(buffer)
            except TimeoutError as error:
                # With an error number, it is the system that has given up on the connection.
                if error.errno is not None:
                    raise
                before = self._unacknowledged
                self._unacknowledged = unacknowledged_bytes(self.plain)
                more_s = 0.0
                if self._overtime_s is not None and not self._unacknowledged:
                    more_s = self._overtime_s(time.monotonic() - began_s)
                if wait_s == left_s and more_s <= 0:
                    raise
            is_sending = before > 0 and self._unacknowledged != before
            if is_sending:
                deadline_s = time.monotonic() + self._timeout_s
            if self._on_silence is not None:
                self._on_silence(is_sending)
            left_s = max(deadline_s - time.monotonic(), more_s, 0.001)  # The answer may have come meanwhile.


class _Reader(io.RawIOBase):
    def __init__(self, sock: PatientSocket) -> None:
        self._sock = sock
        # After `Connection: close`, `http.client` closes the socket before it reads the body. A socket
        # stays open for as long as one of its files is.
        self._file = sock.plain.makefile("rb", buffering=0)
        self._error: OSError | None = None  # for the next read

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._error is not None:
            raise self._error
        plain = self._sock.plain
        count = self._sock.patiently(plain.recv_into, buffer)
        if count == _TLS_RECORD_BYTES and isinstance(plain, ssl.SSLSocket):
            count += self._read_arrived(memoryview(buffer)[count:])
        return count

    def _read_arrived(self, buffer: memoryview) -> int:
        """Read further TLS records without waiting, so that a download is handled in large pieces."""
        count = 0
        try:
            self._sock.plain.settimeout(0)
            while count < len(buffer) and (more := self._sock.plain.recv_into(buffer[count:])):
                count += more
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            pass
        except OSError as error:  # The system reports it only once, and the caller must get the bytes first.
            self._error = error
        return count

    def close(self) -> None:
        self._file.close()
        super().close()
