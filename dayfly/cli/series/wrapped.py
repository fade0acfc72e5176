"""Run the command of `dayfly expect`: pass its output and signals through, and keep the end of the output."""

import errno
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, NamedTuple

from cluster.tokens.entry import TOKEN_RANDOM_CHARS, mask_tokens
from dayfly.bridges.scripts import as_script
from node.inputs.output import CUT, last_bytes, readable
from node.process.terminal import EXIT_REFUSED
from node.system import HANGUP_SIGNALS, QUIT_SIGNALS, STOP_SIGNALS, in_foreground, startable_name

# With its first line, the failure fits into one notification of 4 KiB.
TAIL_BYTES_MAX = 2_048
# More is kept of each stream, because colours and progress bars take room until they are removed. The number
# is even, so that UTF-16 is cut between two units.
_RAW_BYTES_MAX = 32_768

# What that cut may leave of a token. A shorter rest gives too little of it away.
_END_OF_TOKEN = re.compile(rf"^(k?_)?[a-z0-9]{{16,{TOKEN_RANDOM_CHARS}}}\b")

# A background process of the command can hold the pipes open for ever. It gets this long, and this much
# output, which is more than both pipes can hold.
LINGER_S = 2.0
_LINGER_BYTES = 4 << 20
_POLL_S = 0.05

# As in a POSIX shell.
EXIT_CANNOT_RUN = 126
EXIT_NOT_FOUND = 127
EXIT_SIGNAL_BASE = 128

_KEYBOARD_SIGNALS = (signal.SIGINT, *QUIT_SIGNALS)
_COERCED_LOCALES = ("C.UTF-8", "C.utf8", "UTF-8")

# An assignment, a line in quotes, or a word that a shell carries out itself.
_SHELL_SYNTAX = re.compile(
    r"\w+=.*|.*[\s;&|<>(){}$`~].*"
    r"|[!.:]|\[\[|case|cd|command|eval|exec|export|for|if|set|source|time|trap|ulimit|umask|unset|until|while",
    re.DOTALL,
)


class CommandResult(NamedTuple):
    code: int
    reason: str = ""  # empty on success
    tail: str = ""
    is_own: bool = False  # the reason is not the command's, so nothing has printed it
    run_time_s: float | None = None  # None if it did not start
    signal: str = ""  # the one that ended it, such as TERM


def run(command: Sequence[str]) -> CommandResult:
    """Run the command to its end, and return how it ended."""
    words = [startable_name(command[0]), *command[1:]]
    tail = _Tail()
    start_s = time.monotonic()
    with _forwarding_signals() as (children, early):
        try:
            try:
                child = _start(words)
            except OSError as error:
                child = _start(as_script(words, error))
        except OSError as error:
            return _not_started(command[0], error)
        children.append(child)
        for number in early:
            child.send_signal(number)
        assert child.stdout is not None
        pumps = [_Pump(child.stdout, sys.stdout, tail)]
        if child.stderr is not None:
            pumps.append(_Pump(child.stderr, sys.stderr, tail))
        code = child.wait()
    run_time_s = time.monotonic() - start_s
    _drain(pumps)
    return _outcome(code, pumps, tail)._replace(run_time_s=run_time_s)


def _outcome(code: int, pumps: Sequence[_Pump], tail: _Tail) -> CommandResult:
    # Writing to the file itself, the command would have noticed a full disk.
    for pump in pumps:
        if pump.error:
            if not 0 < code < EXIT_SIGNAL_BASE:
                code = EXIT_REFUSED
            return CommandResult(code, f"cannot write the output: {pump.error}", tail.text(), is_own=True)
    if code == 0:
        return CommandResult(0, "", tail.text())
    if code < 0:
        reason = f"signal {-code} ({signal.strsignal(-code)})"
        return CommandResult(EXIT_SIGNAL_BASE - code, reason, tail.text(), signal=_signal_name(-code))
    return CommandResult(_signed(code), f"exit code {code}", tail.text())


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name.removeprefix("SIG")
    except ValueError:  # most real-time signals have no name
        return ""


def _signed(code: int) -> int:
    """Return an exit code as `sys.exit` takes it. Those of Windows are unsigned numbers of 32 bits."""
    if code >= 2**31:
        return code - 2**32
    return code


def _not_started(program: str, error: OSError) -> CommandResult:
    reason = f"cannot run {mask_tokens(program)!r}: {error.strerror or error}"
    # The path of a real file may have a space in it.
    if _SHELL_SYNTAX.fullmatch(program) and not os.path.isfile(program):
        reason += "; if this needs a shell, write -- sh -c 'THE WHOLE LINE'"
    code = EXIT_NOT_FOUND if isinstance(error, FileNotFoundError) else EXIT_CANNOT_RUN
    return CommandResult(code, reason, is_own=True)


def _start(words: Sequence[str]) -> subprocess.Popen[bytes]:
    stderr = subprocess.STDOUT if _has_one_log() else subprocess.PIPE
    # It stays in our process group and keeps inherited descriptors, as if the shell had started it.
    return subprocess.Popen(  # noqa: S603 - the user's own command
        words, bufsize=0, stdout=subprocess.PIPE, stderr=stderr, close_fds=False, env=_callers_environment()
    )


def _has_one_log() -> bool:
    """Return whether both streams go to one file, pipe or terminal. Only one pipe keeps their order then.

    The null device has no order to keep, and with two pipes no output can push the error out of a failure.
    """
    try:
        out, error, null = map(os.stat, (sys.stdout.fileno(), sys.stderr.fileno(), os.devnull))
    except OSError:
        return False
    # On Windows, all pipes and devices have the inode 0.
    return out.st_ino != 0 and os.path.samestat(out, error) and not os.path.samestat(out, null)


def _callers_environment() -> dict[str, str]:
    """Return the environment without the `LC_CTYPE` that Python gives itself in the C locale (PEP 538).

    Cron often has that locale, and in a UTF-8 locale `grep` would drop the lines that are not UTF-8.
    """
    environment = dict(os.environ)
    if environment.get("LC_CTYPE") not in _COERCED_LOCALES:
        return environment
    try:
        at_start = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    except OSError:
        if _has_coerced_the_locale():
            del environment["LC_CTYPE"]
        return environment
    del environment["LC_CTYPE"]
    for variable in at_start:
        if variable.startswith("LC_CTYPE="):
            environment["LC_CTYPE"] = variable.removeprefix("LC_CTYPE=")
    return environment


def _has_coerced_the_locale() -> bool:
    """Ask the interpreter, which tells this only through its C API."""
    try:
        import ctypes  # needed only without /proc, as on macOS

        get = ctypes.pythonapi["PyConfig_Get"]
    except ImportError, AttributeError:  # The job must run also with a Python that was built without these.
        return False
    get.restype = ctypes.py_object
    return bool(get(b"coerce_c_locale"))


@contextmanager
def _forwarding_signals() -> Generator[tuple[list[subprocess.Popen[bytes]], list[int]]]:
    """Yield a list to put the child into, and the signals that came before it."""
    children: list[subprocess.Popen[bytes]] = []
    early: list[int] = []

    def forward(number: int, _frame: object) -> None:
        if not children:
            early.append(signal.SIGTERM)  # the only one that Windows can send
        elif number not in _KEYBOARD_SIGNALS or not any(map(in_foreground, range(3))):
            children[0].send_signal(number)  # a terminal sends its own to the whole group

    numbers = (*STOP_SIGNALS, *HANGUP_SIGNALS, *QUIT_SIGNALS)
    # What `nohup` ignores stays ignored, also in the child.
    before = {n: signal.signal(n, forward) for n in numbers if signal.getsignal(n) is not signal.SIG_IGN}
    try:
        yield children, early
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


class _Tail:
    """The end of a command's output.

    Two pipes are kept apart: the order between them is lost, so output could overtake the last error.
    """

    def __init__(self) -> None:
        self._out = b""
        self._error = b""

    def add(self, data: bytes, is_error: bool) -> None:
        if is_error:
            self._error = (self._error + data)[-_RAW_BYTES_MAX:]
        else:
            self._out = (self._out + data)[-_RAW_BYTES_MAX:]

    def text(self) -> str:
        """Return standard output, then standard error. Each gets at least half of the room."""
        out = _text_of(self._out)
        room = TAIL_BYTES_MAX - 1
        error = last_bytes(_text_of(self._error), max(room // 2, room - len(out.encode())))
        out = last_bytes(out, room - len(error.encode()))
        return f"{out}\n{error}".strip()


def _text_of(end: bytes) -> str:
    if len(end) < _RAW_BYTES_MAX:
        return readable(end)
    return CUT + _END_OF_TOKEN.sub(lambda found: "*" * len(found[0]), readable(end))


class _Pump(threading.Thread):
    """Copies one pipe. A thread, because Windows cannot poll pipes."""

    def __init__(self, source: IO[bytes], target: IO[str], tail: _Tail) -> None:
        super().__init__(daemon=True)
        self._source = source
        self._descriptor = target.fileno()
        self._tail = tail
        self._is_error = target is sys.stderr
        self.copied = 0
        self.is_writing = False
        self.error = ""
        self.start()

    def run(self) -> None:
        # After an error, closing the pipe tells the command, as a reader that goes away does.
        with self._source:
            while data := self._source.read(65536):
                self.is_writing = True
                self._tail.add(data, self._is_error)
                try:
                    self._write(data)
                except OSError as error:
                    if error.errno not in (errno.EPIPE, errno.EINVAL):  # the second is Windows' EPIPE
                        self.error = error.strerror or str(error)
                    return
                self.copied += len(data)
                self.is_writing = False

    def _write(self, data: bytes) -> None:
        while data:
            try:
                data = data[os.write(self._descriptor, data) :]
            except BlockingIOError:  # the parent has made the descriptor non-blocking
                time.sleep(_POLL_S / 10)


def _drain(pumps: Sequence[_Pump]) -> None:
    """Wait for the rest of the output. The time that a slow reader takes does not count."""
    left_s = LINGER_S
    copied_max = sum(pump.copied for pump in pumps) + _LINGER_BYTES
    while running := [pump for pump in pumps if pump.is_alive()]:
        if not any(pump.is_writing for pump in running):
            left_s -= _POLL_S
        if left_s <= 0 or sum(pump.copied for pump in pumps) > copied_max:
            return
        running[0].join(_POLL_S)
