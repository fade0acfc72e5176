"""Start a user's program as `execvp` does."""

import errno
import shutil
from collections.abc import Sequence

_SHELL = "/bin/sh"


def as_script(command: Sequence[str], error: OSError) -> list[str]:
    """Return the command that runs a file without `#!`. Raises `error` if the start failed otherwise."""
    if error.errno != errno.ENOEXEC or not shutil.which(_SHELL):
        raise error
    return [_SHELL, "--", shutil.which(command[0]) or command[0], *command[1:]]
