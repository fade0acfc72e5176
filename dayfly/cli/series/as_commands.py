"""Write a check as the line of `dayfly expect --define` that states it, for a POSIX shell."""

import math
import shlex
from contextlib import suppress

from node.inputs.duration import DAY_S, duration_s, duration_text
from node.inputs.names import UNSAFE
from node.inputs.run import OPTION_OF_ATTRIBUTE
from node.schema.status import CheckDetail

_GRACE_MS_DEFAULT = 3_600_000
_REMIND_MS_DEFAULT = DAY_S * 1000


def define_line(check: CheckDetail) -> str:
    """Return the command. It leaves out what is the default, except for the time zone."""
    if check.cron:
        options = ["--cron", check.cron, "--tz", check.tz or "UTC"]
        if check.grace_ms != _GRACE_MS_DEFAULT:
            options += ["--grace", _span(check.grace_ms)]
        usual_text = f"{check.name} has not reported on its schedule ({check.cron})"
    else:
        within = _within_as_typed(check)
        options = ["--within", within]
        usual_text = f"{check.name} has not reported for {within}"
    options += _other_options(check)
    texts = [] if check.raw == usual_text else [check.raw]
    if any(word.startswith("-") for word in (check.name, *texts)):
        words = ["--define", *options, "--", check.name, *texts]
    else:
        words = [check.name, "--define", *options, *texts]
    return " ".join(["dayfly", "expect", *map(_quoted, words)])


def _within_as_typed(check: CheckDetail) -> str:
    """Return the period. The alarm's usual text has it as it was typed, such as `26h` for `1d2h`."""
    typed = check.raw.removeprefix(f"{check.name} has not reported for ")
    with suppress(ValueError):
        if duration_s(typed, math.inf) * 1000 == check.within_ms and typed[-1].isalpha():
            return typed.strip()
    return _span(check.within_ms)


def _other_options(check: CheckDetail) -> list[str]:
    options: list[str] = []
    if check.remind_ms != _REMIND_MS_DEFAULT:
        options += ["--remind", _span(check.remind_ms) if check.remind_ms else "off"]
    if check.values:
        options.append("--values")
    if check.failures:
        options += ["--failures", str(check.failures)]
    if check.keep_output:
        options.append("--keep-output")
    for name, value in check.attributes.items():
        option = OPTION_OF_ATTRIBUTE.get(name, "--attribute")
        given = value if name in OPTION_OF_ATTRIBUTE else f"{name}={value}"
        # A word `--` would begin a command.
        options += [f"{option}={given}"] if given.startswith("-") else [option, given]
    return options


def _span(ms: int) -> str:
    return f"{ms}ms" if ms % 1000 else duration_text(ms)


def _quoted(word: str) -> str:
    """Quote a word. Control characters become octal escapes of `printf`, which no terminal obeys."""
    if not UNSAFE.search(word):
        return shlex.quote(word)
    start = word.rstrip("\n")  # a command substitution drops the line breaks at its end
    escaped = "".join(map(_for_printf, start))
    end = word.removeprefix(start)
    return f"\"$(printf '{escaped}'){end}\""


def _for_printf(character: str) -> str:
    if character in "%\\'-!" or UNSAFE.match(character):
        return "".join(f"\\{byte:03o}" for byte in character.encode(errors="replace"))
    return character
