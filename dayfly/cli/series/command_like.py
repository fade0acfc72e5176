"""Recognise a command that `dayfly expect` has got as the alarm's text, because its `--` is missing.

Such a line would report a success and run nothing. But many programs are named by ordinary words, as in the
text "sync is late". So a text of several words needs a further sign of a command.
"""

import os
import re
import shlex
import shutil

from node.process.terminal import EXIT_USAGE, end

_SCRIPT = re.compile(r"(\.{1,2}|~)/.+|.+\.(sh|bash|py|pl|rb|php|ps1|bat|cmd|exe)")
_ASSIGNMENT = re.compile(r"[A-Z_][A-Z0-9_]*=.*")
# An option, a path, a variable, a pipe or a redirection.
_ARGUMENT = re.compile(r"--?[A-Za-z].*|.*/.*|\$.+|\||[12]?>.*")
_OPTION = re.compile(r"--?[A-Za-z].*")
# These take plain words as arguments, as in `make backup`. They count even if cron's short PATH lacks them.
_LAUNCHER = re.compile(
    r"bash|cd|env|exec|flock|nohup|sh|ssh|sudo|systemctl|apt|apt-get|dnf|docker|docker-compose|kubectl|podman"
    r"|cargo|git|make|npm|npx|php|python3?|rake|uv|yarn|borg|borgmatic|certbot|rclone|restic|rsnapshot|zfs|zpool"
)
_QUOTED = re.compile(r"""(?<!\w)(["']).*?\1""")
_PROSE = re.compile(
    r"(\s(is|are|was|has|have|did|not|\w+n't|of|to|the|sure|broken|dead|failed|hangs|late|missed|missing"
    r"|offline|overdue|silent|stopped|stuck)|^\w+ down)[.,:;!]?(\s|$)"
)


def refuse_command(text: str) -> None:
    """Exit if the alarm's text looks like a command, and show both how to run it and how to keep it."""
    if not _looks_like_command(text):
        return
    if shlex.quote(text) == text:
        words = [text]
    elif "|" in text.replace("||", ""):
        words = ["bash", "-o", "pipefail", "-c", text]
    else:
        words = ["sh", "-c", text]
    end(
        f"{text!r} looks like a command, so nothing was reported\n"
        f"To run it, write -- {shlex.join(words)}\n"
        "If it is the alarm's text, reword it, or end the line with -- true",
        EXIT_USAGE,
    )


def _looks_like_command(text: str) -> bool:
    if "&&" in text or "||" in text:
        return True
    first, *others = text.split() or [""]
    if os.path.dirname(first) and shutil.which(first):
        return True
    if not first or _PROSE.search(_QUOTED.sub("", text)):
        return False
    if _LAUNCHER.fullmatch(first) or _SCRIPT.fullmatch(first) or _ASSIGNMENT.fullmatch(first):
        return True
    if others and _OPTION.fullmatch(others[0]):
        return True
    # A path may name a program that is missing or not executable.
    is_program = bool(shutil.which(first)) or (os.path.isabs(first) and not os.path.isdir(first))
    if not others:
        return is_program or ("/" in first and os.path.isfile(first))
    if shutil.which(first) and not first.isalpha():  # A name such as pg_dump is no ordinary word.
        return True
    return is_program and any(_ARGUMENT.fullmatch(word) or _SCRIPT.fullmatch(word) for word in others)
