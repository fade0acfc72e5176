"""Run a program that reads untrusted files, with resource limits, so that it cannot harm the node."""

import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Final, NamedTuple

import trio

from node.apps.media.programs import CpuPriority
from node.system import OWN_PROCESS_GROUP, kill_group

KEPT_OUTPUT_BYTES: Final = 1024 * 1024
# The tail of stderr. A damaged video causes thousands of lines.
KEPT_ERROR_BYTES: Final = 8 * 1024

# After each read, so that endless output cannot keep the node busy.
PIPE_PAUSE_S: Final = 0.002

_CONFINE: Final = Path(__file__).absolute().with_name("confine.py")


class Finished(NamedTuple):
    """A negative `code` is the signal that killed the program."""

    code: int
    output: bytes
    errors: bytes


async def run_limited(
    command: Sequence[str],
    folder: Path,
    file_bytes_max: int,
    on_output: Callable[[bytearray], None] | None = None,
    priority: CpuPriority = "low",
) -> Finished:
    """Run a program in `folder`. Cancellation kills its whole process group.

    Args:
        file_bytes_max: the largest file that it may write.
        on_output: called with the output so far, whenever there is more.

    Raises:
        OSError: the program cannot be started.
    """
    output, errors = bytearray(), bytearray()
    # `trio.run_process` would start the program from a thread that ends after 10 s. The kernel would take
    # that for the death of the node, and kill the program.
    process = subprocess.Popen(  # noqa: ASYNC220, S603 - no argument comes from a client
        [sys.executable, "-I", "-S", _CONFINE, str(os.getpid()), str(file_bytes_max), priority, *command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=folder,
        # Other variables may contain the keys and passwords of the node.
        env={name: os.environ[name] for name in ("PATH", "LD_LIBRARY_PATH") if name in os.environ},
        **OWN_PROCESS_GROUP,
    )
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        with process.stdout, process.stderr:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_read, process.stdout, output, KEPT_OUTPUT_BYTES, on_output)
                nursery.start_soon(_read, process.stderr, errors, KEPT_ERROR_BYTES, None)
        await _wait(process)
    finally:
        # There is no gentler signal first, because nobody needs the files of a program that is stopped.
        kill_group(process)
        with trio.move_on_after(5, shield=True):
            await _wait(process)
    return Finished(process.returncode, bytes(output), bytes(errors))


async def _read(
    pipe: IO[bytes], kept: bytearray, bytes_max: int, on_output: Callable[[bytearray], None] | None
) -> None:
    while True:
        await trio.lowlevel.wait_readable(pipe)
        if not (data := os.read(pipe.fileno(), 65_536)):
            return
        kept += data
        del kept[:-bytes_max]
        if on_output is not None:
            on_output(kept)
        await trio.sleep(PIPE_PAUSE_S)


async def _wait(process: subprocess.Popen[bytes]) -> None:
    """Polling is cheap here: the process has closed its output or was killed."""
    while process.poll() is None:  # noqa: ASYNC110 - only Linux has an event for this
        await trio.sleep(0.01)
