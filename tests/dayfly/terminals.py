"""Run a program on its own terminal, read its screen, and press keys."""

import contextlib
import fcntl
import os
import re
import struct
import subprocess
import sys
import termios
import threading
from collections.abc import Generator
from typing import Any

_TAKE_TERMINAL = (
    "import fcntl, os, sys, termios\n"
    "fcntl.ioctl(0, termios.TIOCSCTTY, 0)\n"
    "os.execv(sys.argv[1], sys.argv[1:])"
)
ROWS, COLUMNS = 40, 160


class Terminal:
    """A program and the terminal that controls it."""

    def __init__(self, command: list[str], environment: dict[str, str]) -> None:
        self._ours, self._theirs = os.openpty()
        fcntl.ioctl(self._ours, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        self.first_state = self.state  # read before the program can change it
        self._shown = bytearray()
        self.process = subprocess.Popen(
            [sys.executable, "-c", _TAKE_TERMINAL, *command],
            env=environment | {"TERM": "xterm-256color"},
            stdin=self._theirs,
            stdout=self._theirs,
            stderr=self._theirs,
            start_new_session=True,
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        with contextlib.suppress(OSError):
            while data := os.read(self._ours, 65536):
                self._shown += data

    @property
    def shown(self) -> str:
        """Return everything written so far, including control sequences."""
        return bytes(self._shown).decode(errors="replace")

    @property
    def last_picture(self) -> str:
        """Return the newest screen below its headline, without control sequences."""
        return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", self.shown).rpartition("on this machine")[2]

    @property
    def state(self) -> list[Any]:
        """The current settings of the terminal, as termios returns them."""
        return termios.tcgetattr(self._theirs)

    def press(self, keys: str) -> None:
        """Press keys."""
        os.write(self._ours, keys.encode())

    def close(self) -> None:
        """End the program and close the terminal."""
        self.process.kill()
        self.process.wait()
        os.close(self._theirs)
        self._reader.join(10)
        os.close(self._ours)


@contextlib.contextmanager
def in_terminal(command: list[str], environment: dict[str, str]) -> Generator[Terminal]:
    """Run a program on a terminal until the block ends."""
    terminal = Terminal(command, environment)
    try:
        yield terminal
    finally:
        terminal.close()
