"""Recognise a command that `dayfly expect` has got as the alarm's text, because its `--` is missing.

Such a line reports a success and runs nothing. But many programs are named by ordinary words, as in the text
"sync is late". So a text of several words needs a further sign of a command.
"""

import os
import re
import shlex
import shutil

from node.terminal import warn

_SCRIPT = re.compile(r"(\.{1,2}|~)/.+|.+\.(sh|bash|py|pl|rb|php|ps1|bat|cmd|exe)")
_ASSIGNMENT = re.compile(r"[A-Z_][A-Z0-9_]*=.*")
# An option, a path, a variable, a pipe or a redirection.
_ARGUMENT = re.compile(r"--?[A-Za-z].*|.*/.*|\$.+|\||[12]?>.*")
# These run the words after them, and hardly begin a sentence.
_LAUNCHERS = ("bash", "cd", "env", "exec", "flock", "nohup", "npm", "python3", "sh", "sudo", "systemctl")
_PROSE = re.compile(
    r"\s(is|are|was|has|have|did|not|of|to|failed|late|missed|missing|overdue|stopped)[.,:;!]?(\s|$)"
)


def begins_with_program_path(text: str) -> bool:
    first = text.partition(" ")[0]
    return bool(os.path.dirname(first) and shutil.which(first))


def warn_if_command(text: str) -> None:
    """Warn if the alarm's text looks like a command, and show how to run it."""
    if not _looks_like_command(text):
        return
    if shlex.quote(text) == text:
        words = [text]
    elif "|" in text.replace("||", ""):
        words = ["bash", "-o", "pipefail", "-c", text]
    else:
        words = ["sh", "-c", text]
    warn(f"{text!r} was not run, but taken as the alarm's text; to run it, write -- {shlex.join(words)}")


def _looks_like_command(text: str) -> bool:
    if "&&" in text or "||" in text:
        return True
    if not text.strip() or _PROSE.search(text):
        return False
    first, *others = text.split()
    if first in _LAUNCHERS or _SCRIPT.fullmatch(first) or _ASSIGNMENT.fullmatch(first):
        return True
    # A path may name a program that is missing or not executable.
    is_program = bool(shutil.which(first)) or (os.path.isabs(first) and not os.path.isdir(first))
    if not others:
        return is_program or ("/" in first and os.path.isfile(first))
    return is_program and any(_ARGUMENT.fullmatch(word) or _SCRIPT.fullmatch(word) for word in others)
