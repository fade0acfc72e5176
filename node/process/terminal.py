"""Exit codes and terminal-safe output for all commands."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn, cast

from node.inputs.names import UNSAFE, plain

EXIT_REFUSED = 1
EXIT_USAGE = 2
EXIT_UNREACHABLE = 3
EXIT_PARTIAL = 4  # fewer nodes confirmed than `--wait` asked for
EXIT_INTERRUPTED = 130  # 128 + SIGINT


def end(message: str, code: int) -> NoReturn:
    """Print an error to stderr, and exit."""
    try:
        tell_lines(message)
    except OSError:  # nobody can read the error, but the exit code still tells what happened
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())  # or the flush at exit fails too
    sys.exit(code)


def tell(sentence: str) -> None:
    """Print one line to stderr."""
    sys.stderr.write(f"dayfly: {plain(sentence)}\n")


def tell_lines(message: str) -> None:
    """Print a message to stderr, and keep its line breaks."""
    shown = "\n".join(map(plain, message.split("\n")))  # it may contain text of another program
    print(f"dayfly: {shown}\n", end="", file=sys.stderr, flush=True)


def warn(sentence: str) -> None:
    """Print a warning to stderr. If stderr is closed or its disk is full, the command still goes on."""
    if sys.stderr is not None:
        line = f"dayfly: warning: {plain(sentence)}\n"
        # A line that stayed in the stream's buffer would fail again at exit, and change the exit code.
        with suppress(OSError):
            os.write(sys.stderr.fileno(), line.encode(sys.stderr.encoding, "backslashreplace"))


def shown_json(line: bytes) -> bytes:
    """Return one line of JSON to print. On a terminal, control and direction characters are escaped."""
    return json_escaper()(line)


def json_escaper() -> Callable[[bytes], bytes]:
    """Return `shown_json` for many lines. It does not ask again whether stdout is a terminal."""
    from node.schema.json_lines import escape_breaks  # it loads msgspec, which `dayfly health` does not need

    if sys.stdout.isatty():
        return lambda line: escaped(line.decode(errors="replace")).encode()
    return escape_breaks


def escaped(text: str) -> str:
    """Write control and direction characters as the escapes that JSON and TOML share."""
    return UNSAFE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def first_error(error: BaseException) -> BaseException:
    """Return the first leaf of a possibly nested exception group."""
    while isinstance(error, BaseExceptionGroup):
        error = cast("BaseExceptionGroup[BaseException]", error).exceptions[0]
    return error
