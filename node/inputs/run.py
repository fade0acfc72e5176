"""Read what a client says about a run of a job, and about when its check counts as failed."""

import re
from typing import Final

# A check remembers this many runs, and so cannot count more failures in a row.
RUNS_MAX: Final = 30

_EXIT_CODE: Final = re.compile(r"-?[0-9]{1,10}")
_SIGNAL: Final = re.compile(r"(?:SIG)?([A-Z][A-Z0-9+]{1,9})")


def failures_of(text: str) -> int:
    """Return the number of failures in a row from which a check counts as failed. Raises ValueError."""
    if not re.fullmatch(r"[0-9]{1,9}", text) or not 1 <= int(text) <= RUNS_MAX:
        raise ValueError(f"{text[:40]!r} is not a number from 1 to {RUNS_MAX}")
    return int(text)


def exit_of(text: str) -> int | str:
    """Return an exit code, or the name of a signal without `SIG`. Raises ValueError."""
    if _EXIT_CODE.fullmatch(text):
        return int(text)
    signal = _SIGNAL.fullmatch(text)
    if signal is None:
        raise ValueError(f"{text[:40]!r} is neither an exit code nor the name of a signal, such as TERM")
    return signal[1]


def failure_heading(name: str, exit: int | str) -> str:
    """Return the first line of a failure. `exit` is an empty text if it is not known."""
    if isinstance(exit, int):
        return f"{name} failed: exit code {exit}"
    if exit:
        return f"{name} failed: signal {exit}"
    return f"{name} failed"


def without_heading(name: str, failure: str) -> str:
    """Return a failure's text without the words that only repeat the name and the exit code or the signal."""
    if not failure.startswith(f"{name} failed"):
        return failure
    rest = failure.removeprefix(f"{name} failed")
    heading = re.match(r"(: exit code -?[0-9]+|: signal [^\n]{1,60})?(\n|\Z)|: ", rest)
    return failure if heading is None else rest[heading.end() :]
