"""Start the command `dayfly` quickly, as a copy of a process that has already imported it.

Imports take most of the time that a node or a command needs to start, and the tests start hundreds of each.
A copy is a real process with its own sockets, signals and exit code. Python's fork server makes it.

A copy does not show what a command imports, nor how Python itself starts and ends: variables such as
PYTHONPATH and LANG, `atexit`, and the last flush. Tests of those start a new interpreter.
"""

import fcntl
import gc
import multiprocessing
import multiprocessing.forkserver
import os
import signal
import subprocess
import sys
import tempfile
import termios
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, suppress
from functools import cache, partial
from importlib import import_module
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import IO, Any

from dayfly.__main__ import main
from node.apps.media.worker import Worker
from node.settings import sources
from tests.forked_coverage import ask_to_save, is_measured, measuring

ROOT = Path(__file__).resolve().parent.parent
COMMAND = [sys.executable, "-m", "dayfly"]

_PRELOADED = [__name__, "tests.every_command", "dayfly.cli.running.process", "dayfly.cli.doctor.doctor"]

_SERVER = multiprocessing.get_context("forkserver")
_SERVER.set_forkserver_preload(_PRELOADED)

_STATUS = threading.Lock()
"""An exit code can be read only once, and starting a process reads those of all others."""


def _hide_users_settings() -> None:
    """Keep Dayfly in this process from finding a `dayfly.toml` in the checkout or in /etc/dayfly."""
    first_file = sources._first_file
    sources._first_file = lambda folders: first_file(f for f in folders if f.absolute() != ROOT)
    sources.SHARED_FOLDER = Path("/nonexistent")


# Both pytest and the fork server import this module.
_hide_users_settings()


@cache
def _start_server() -> int:
    """Start the fork server, and return its process id."""
    if is_measured():  # The server is not, so the lines that run on import would count as missed.
        for module in _PRELOADED:
            import_module(module)
    # The server imports from its current folder, and silently leaves out what it does not find there.
    with chdir(ROOT):
        multiprocessing.forkserver.ensure_running()
    reading, writing = _SERVER.Pipe(duplex=False)
    with reading:
        with writing:
            _SERVER.Process(target=_send_parent_id, args=(writing,)).start()
        return reading.recv()


def _send_parent_id(pipe: Connection) -> None:
    pipe.send(os.getppid())


def copies_cpu_s() -> float:
    """Return the CPU time of the copies that have ended. `os.times` lacks it: their parent is the server."""
    if sys.platform != "linux" or not _start_server.cache_info().currsize:
        return 0.0
    fields = Path(f"/proc/{_start_server()}/stat").read_text().rpartition(")")[2].split()
    user, system = fields[13:15]  # cutime and cstime in proc(5)
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


class Forked:
    """A process that runs `dayfly`. Use it like `subprocess.Popen` with open files for its streams.

    `take_terminal` makes `stdin` its controlling terminal.
    `constants` replaces intervals and limits of the product, by their dotted names. A module that has
    imported one by its name keeps the old value.
    `prepare` is pickled, and called in the new process before the command.
    """

    stdin: IO[bytes] | None = None
    """The other end of the pipe that the process reads, if the caller puts it here."""

    def __init__(
        self,
        arguments: list[str],
        *,
        env: dict[str, str],
        stdout: IO[Any],
        stderr: IO[Any],
        stdin: IO[Any] | None = None,
        cwd: Path = ROOT,
        process_group: int | None = None,
        take_terminal: bool = False,
        constants: dict[str, object] | None = None,
        prepare: Callable[[], None] | None = None,
    ) -> None:
        with _STATUS, Path(os.devnull).open("rb") as nothing, ExitStack() as copies:
            _start_server()
            # A `Connection` takes its file descriptor along to the new process.
            files = (stdin or nothing, stdout, stderr)
            streams = [copies.enter_context(Connection(os.dup(file.fileno()))) for file in files]
            job = ([os.fspath(a) for a in arguments], os.path.abspath(cwd), env, streams)
            target = _run
            self._coverage_pipe = None
            if is_measured():
                self._coverage_pipe, other_end = _SERVER.Pipe()
                target = partial(_run_measured, copies.enter_context(other_end))
            self._process = _SERVER.Process(
                target=target,
                args=(*job, process_group, take_terminal, constants or {}, prepare),
                daemon=True,
            )
            self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        """Return the exit code, or None if the process still runs."""
        with _STATUS:
            return self._process.exitcode

    def wait(self, timeout: float | None = None) -> int:
        """Wait until the process has ended, and return its exit code."""
        wait([self._process.sentinel], timeout)
        code = self.poll()
        if code is None:
            raise subprocess.TimeoutExpired("dayfly", timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        """Send the process a signal, unless it has ended."""
        if self.poll() is None:
            if number == signal.SIGKILL and self._coverage_pipe is not None:
                ask_to_save(self._coverage_pipe)
            with suppress(ProcessLookupError):  # the server has reaped it, and not reported that yet
                os.kill(self.pid, number)

    def terminate(self) -> None:
        """Ask the process to stop."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """End the process at once."""
        self.send_signal(signal.SIGKILL)


def run_forked(
    arguments: list[str],
    *,
    input: bytes,
    cwd: Path,
    env: dict[str, str],
    timeout: float,
    constants: dict[str, object] | None = None,
) -> subprocess.CompletedProcess[bytes]:
    """Run `dayfly` to its end, like `subprocess.run` with a pipe for each stream."""
    (stdin, feed), (out, stdout), (err, stderr) = _pipe(), _pipe(), _pipe()
    with feed, out, err, ThreadPoolExecutor(3) as threads:
        with stdin, stdout, stderr:
            process = Forked(
                arguments, env=env, cwd=cwd, stdin=stdin, stdout=stdout, stderr=stderr, constants=constants
            )
        try:
            threads.submit(_feed, feed, input)
            outputs = [threads.submit(pipe.read) for pipe in (out, err)]
            code = process.wait(timeout)
        finally:
            process.kill()
        return subprocess.CompletedProcess(arguments, code, *(output.result() for output in outputs))


def _pipe() -> tuple[IO[bytes], IO[bytes]]:
    reading, writing = os.pipe()
    return open(reading, "rb"), open(writing, "wb")


def _feed(pipe: IO[bytes], data: bytes) -> None:
    with suppress(BrokenPipeError), pipe:  # a command need not read its input
        pipe.write(data)


def _run_measured(pipe: Connection, *arguments: Any) -> None:
    with measuring(pipe):
        _run(*arguments)


def _run(
    arguments: list[str],
    folder: str,
    environment: dict[str, str],
    streams: list[Connection],
    process_group: int | None,
    take_terminal: bool,
    constants: dict[str, object],
    prepare: Callable[[], None] | None,
) -> None:
    gc.freeze()  # a collection would write to every object of the server, and so copy all its memory
    for number, stream in enumerate(streams):
        with stream:
            os.dup2(stream.fileno(), number)
    # The server's stream objects remember properties of its own files, such as whether they can seek.
    text = {"encoding": sys.stdout.encoding, "errors": sys.stdout.errors, "newline": "\n", "closefd": False}
    sys.stdin, sys.stdout = open(0, **text), open(1, "w", **text)  # noqa: SIM115 - open until exit
    sys.stderr = open(2, "w", buffering=1, **text | {"errors": "backslashreplace"})  # noqa: SIM115
    if process_group is not None:
        os.setpgid(0, process_group)
    if take_terminal:
        os.setsid()
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    tempfile.tempdir = None
    for path, value in constants.items():
        module, _, name = path.rpartition(".")
        assert hasattr(import_module(module), name), f"there is no {path}"
        setattr(import_module(module), name, value)
    # At the lowest priority, ffmpeg needs many seconds even to start while other tests run.
    Worker.priority = "normal"
    if prepare is not None:
        prepare()
    sys.argv[1:] = arguments
    main()
