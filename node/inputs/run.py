"""Read what a client says about a run of a job, and about when its check counts as failed."""

import re
from typing import Final

# A check remembers this many runs, and so cannot count more failures in a row.
RUNS_MAX: Final = 30

# The name has no `Dayfly-` at its start, because nodes read such a header as an attribute of the alarm.
HOST_HEADER: Final = "X-Dayfly-Host"
HOST_CHARS_MAX: Final = 64

# The attributes of an alarm that have an option of their own in `dayfly expect`.
OPTION_OF_ATTRIBUTE: Final = {"title": "--title", "priority": "--priority", "tags": "--tag", "ttl": "--ttl"}

_TOKEN_PREFIX: Final = "token "  # noqa: S105 - it precedes a token's name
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


def host_of(text: str) -> str:
    """Return a host name that fits into a header and a table. Other characters become dashes."""
    return re.sub(r"[^A-Za-z0-9._-]", "-", text.strip()[:HOST_CHARS_MAX])


def sender_of(host: str, token: str) -> str:
    """Return the sender of a run as it is stored and shown: its host, or else `token NAME`, or nothing."""
    if host or not token:
        return host
    return _TOKEN_PREFIX + token


def host_and_token(sender: str) -> tuple[str, str]:
    """Undo `sender_of`."""
    if sender.startswith(_TOKEN_PREFIX):
        return "", sender.removeprefix(_TOKEN_PREFIX)
    return sender, ""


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
