"""Logging: JSON lines, or text on a terminal.

A thread does the writing, so that a full disk or pipe never blocks the node. Never log a record's text.
"""

import logging
import os
import re
import shutil
import sys
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import SimpleQueue
from select import select
from threading import Thread
from typing import Any, TextIO, cast

import structlog

from cluster.pacing import LogLimit
from node.inputs.names import UNSAFE
from node.system import takes_colours

# About 1 MiB, usually several hours of log. Further lines are dropped.
LINES_WAITING_MAX = 5_000

# How long shutdown waits for the queue to drain.
LAST_LINES_S = 1.0

# For a log file, and again for its one predecessor.
LOG_FILE_BYTES_MAX = 5 * 2**20

_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


# The standard library's `QueueListener` does not fit: its `stop` waits for ever when nobody reads the log,
# and fails when the queue is full.
class LogOutput:
    """A file-like object whose `write` never blocks or fails. `dropped_total` is approximate."""

    def __init__(self) -> None:
        self.dropped_total = 0
        self.file: Path | None = None
        self._waiting = SimpleQueue[str | None]()

    def write(self, text: str) -> None:
        if self._waiting.qsize() < LINES_WAITING_MAX:
            self._waiting.put(text)
        else:
            self.dropped_total += 1

    def flush(self) -> None:
        """Required by structlog."""

    @contextmanager
    def written_to(self, descriptor: int) -> Generator[None]:
        """Run the writer thread during the block, and give it `LAST_LINES_S` to drain."""
        waiting = self._waiting = SimpleQueue[str | None]()
        # A daemon thread, because the process must be able to end while a write hangs.
        thread = Thread(target=self._write_all, args=(waiting, descriptor), daemon=True, name="log")
        thread.start()
        try:
            yield
        finally:
            waiting.put(None)
            thread.join(LAST_LINES_S)

    def _write_all(self, waiting: SimpleQueue[str | None], descriptor: int) -> None:
        while (text := waiting.get()) is not None:
            data = text.encode(errors="backslashreplace")
            try:
                if self.file is not None:
                    _rotate(self.file, descriptor)
                while data:
                    try:
                        data = data[os.write(descriptor, data) :]
                    except BlockingIOError:  # a program that shares our standard error made it non-blocking
                        select([], [descriptor], [])
            except OSError:
                self.dropped_total += 1


log_output = LogOutput()


def redirect_to_file(path: Path) -> None:
    """Append all further output of this process to `path`, which is rotated. Raises OSError."""
    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    path.touch(0o600)
    sys.stdout = sys.stderr = path.open("a", buffering=1, encoding="utf-8", errors="backslashreplace")
    log_output.file = path
    _rotate(path, sys.stderr.fileno())  # a process that fails at each start never reaches the writer thread


def _rotate(path: Path, descriptor: int) -> None:
    # Copy and truncate, because Windows cannot rename an open file, and launchd holds it open too.
    if os.fstat(descriptor).st_size >= LOG_FILE_BYTES_MAX:
        with suppress(OSError):  # on a full disk, the bound matters more than the old lines
            shutil.copy(path, f"{path}.1")
        os.ftruncate(descriptor, 0)


@contextmanager
def logging_to_stderr(log_format: str, log_level: str) -> Generator[None]:
    """The format `auto` is text on a terminal and JSON elsewhere. A terminal gets short, wrapped lines."""
    text = log_format == "text" or (log_format == "auto" and sys.stderr.isatty())
    level = getattr(logging, log_level.upper())
    watched = text and sys.stderr.isatty()
    processors: list[structlog.types.Processor] = [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="%H:%M:%S" if watched else "iso", utc=not watched),
    ]
    if text:
        colours = watched and takes_colours() and not os.environ.get("NO_COLOR")
        unpadded: dict[str, Any] = {"pad_event_to": 0, "pad_level": False} if watched else {}
        render = structlog.dev.ConsoleRenderer(colors=colours, **unpadded)
        processors += [
            _escape_control_characters,
            (lambda *event: _fit_terminal(render(*event))) if watched else render,
        ]
    else:
        processors += [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    structlog.configure(
        processors=processors,
        wrapper_class=structlog.make_filtering_bound_logger(level),
        # structlog uses only `write` and `flush`.
        logger_factory=structlog.WriteLoggerFactory(file=cast("TextIO", log_output)),
        cache_logger_on_first_use=True,
    )
    logging.basicConfig(level=max(level, logging.WARNING), handlers=[_Forward()], force=True)
    with log_output.written_to(sys.stderr.fileno()):
        yield


def _escape_control_characters(
    logger: object, method: str, event: structlog.types.EventDict
) -> structlog.types.EventDict:
    """Peers choose some logged strings, such as their names, and must not control the terminal."""
    for key, value in event.items():
        if isinstance(value, str) and UNSAFE.search(value):
            event[key] = repr(value)
    return event


def _fit_terminal(text: str) -> str:
    """Wrap between words, but not the traceback that may follow. `textwrap` would count the colours."""
    try:
        width = os.get_terminal_size(sys.stderr.fileno()).columns or 80
    except OSError, ValueError:  # the terminal has gone
        return text
    event, newline, traceback = text.partition("\n")
    first, *words = event.split(" ")
    lines = [first]
    for word in words:
        if len(_COLOUR.sub("", f"{lines[-1]} {word}")) <= width:
            lines[-1] += f" {word}"
        else:
            lines.append(f"  {word}")
    return "\n".join(lines) + newline + traceback


class _Forward(logging.Handler):
    """Routes `logging` records, such as trio's, through structlog."""

    def __init__(self) -> None:
        super().__init__()
        self._accept_errors = LogLimit()

    def emit(self, record: logging.LogRecord) -> None:
        # Without file descriptors, trio reports ten times a second that it cannot accept a peer.
        if record.name == "trio.serve_listeners" and not self._accept_errors.allows(time.monotonic()):
            return
        structlog.get_logger(record.name).log(record.levelno, record.getMessage(), exc_info=record.exc_info)
