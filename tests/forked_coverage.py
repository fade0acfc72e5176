"""Measure the coverage of the processes of `tests.forked`, for `scripts/test --coverage`.

coverage.py saves its data when a process exits, but tests end most nodes with SIGKILL. So each copy has a
thread that saves on request, and the test asks before it kills. pytest-cov then combines all files.
"""

import sys
import threading
from collections.abc import Generator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent

SAVE_S_MAX = 5.0
"""A process that a test has frozen never answers, and its data is lost."""


def is_measured() -> bool:
    """Return whether the coverage of this process is being measured."""
    return "coverage" in sys.modules and sys.modules["coverage"].Coverage.current() is not None


def ask_to_save(pipe: Connection) -> None:
    """Wait until the process at the other end has saved its data, or has ended."""
    with suppress(OSError):
        pipe.send("save")
        pipe.poll(SAVE_S_MAX)


@contextmanager
def measuring(pipe: Connection) -> Generator[None]:
    """Measure this process. Save the data at the end of the block, and when `pipe` asks for it."""
    from coverage import Coverage

    # With the `source` of pyproject.toml, each process would also list every file that it did not run.
    coverage = Coverage(
        data_file=ROOT / ".coverage",
        data_suffix=True,
        config_file=False,
        branch=True,  # As in pyproject.toml. Data with and without branches cannot be combined.
        include=f"{ROOT}/*",
        omit=[f"{ROOT}/{folder}/*" for folder in (".venv", "scripts", "tests")],
    )
    saving = threading.Lock()

    def save_on_request() -> None:
        with suppress(EOFError, OSError):
            pipe.recv()
            with saving:
                coverage.save()
            pipe.send("saved")

    threading.Thread(target=save_on_request, daemon=True).start()
    coverage.start()
    try:
        yield
    finally:
        with saving:
            coverage.stop()
            coverage.save()
