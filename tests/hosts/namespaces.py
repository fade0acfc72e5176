"""Create network namespaces. Each has its own network stack, so it can play the role of a host.

A namespace here has no name. It exists as long as this process keeps it open, or a process runs in it. So
several test runs do not disturb each other, and a killed run leaves nothing behind.

A socket belongs to the namespace in which it was created, and a child process starts in the namespace of the
thread that starts it. So use `with namespace.entered():` to connect to a host, or to start a program on it.
"""

import contextlib
import ctypes
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Generator

_PR_SET_PDEATHSIG = 1
_COMMAND_TIMEOUT_S = 20.0


class NotPermitted(Exception):
    """This machine does not allow what the tests need. The text says what is missing."""


class Namespace:
    """A new, empty network namespace. Raises NotPermitted if the machine does not allow it."""

    def __init__(self) -> None:
        if sys.platform != "linux":
            raise NotPermitted("only Linux has network namespaces")
        home = _here()
        try:
            os.unshare(os.CLONE_NEWNET)
            try:
                self._descriptor = _here()
            finally:
                os.setns(home, os.CLONE_NEWNET)
        except OSError as error:
            why = f"this machine does not allow a new network namespace ({error.strerror}); run this as root"
            raise NotPermitted(why) from error
        finally:
            os.close(home)

    @property
    def path(self) -> str:
        """The path of the namespace for the command `ip`: `ip link add … netns PATH`."""
        return f"/proc/{os.getpid()}/fd/{self._descriptor}"

    @contextlib.contextmanager
    def entered(self) -> Generator[None]:
        """Move the calling thread into the namespace until the `with` block ends. Other threads do not
        move."""
        home = _here()
        try:
            os.setns(self._descriptor, os.CLONE_NEWNET)
            try:
                yield
            finally:
                os.setns(home, os.CLONE_NEWNET)
        finally:
            os.close(home)

    def run(self, *command: str, script: str = "") -> str:
        """Run a command in the namespace, with `script` as its standard input. Return its output. Fail if the
        command fails."""
        with self.entered():
            done = subprocess.run(
                command, input=script, capture_output=True, text=True, timeout=_COMMAND_TIMEOUT_S, check=False
            )
        if done.returncode:
            raise AssertionError(f"{' '.join(command)}: {done.stderr.strip()}\n{script}")
        return done.stdout

    def socket(self, kind: socket.SocketKind, timeout_s: float = 5.0) -> socket.socket:
        """Return a new IPv4 socket in this namespace."""
        with self.entered():
            made = socket.socket(socket.AF_INET, kind)
        made.settimeout(timeout_s)
        return made

    def close(self) -> None:
        """Close the namespace. The kernel removes it when its last process has ended."""
        os.close(self._descriptor)


def move_process_into(path: str) -> None:
    """Move this process, which has one thread, into a namespace. Let it end with its parent."""
    with open(path, "rb") as namespace:
        os.setns(namespace.fileno(), os.CLONE_NEWNET)
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL):
        raise OSError(ctypes.get_errno(), "prctl has failed")


def _here() -> int:
    """Return an open file of the calling thread's namespace."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)
