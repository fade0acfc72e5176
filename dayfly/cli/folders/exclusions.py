"""The patterns of `send --exclude`.

As in rsync, a slash at the end means folders only, and one elsewhere ties the pattern to the root. A `*` also
matches a slash. As in git, `**/` at the start or after a slash also matches no folder at all.
"""

import os
import re
import shlex
from collections.abc import Sequence
from fnmatch import fnmatch
from pathlib import Path

_ANY_FOLDERS = re.compile(r"(?<![^/])\*\*/")


class Exclusions:
    """Matches paths, and remembers which patterns have matched."""

    def __init__(self, patterns: Sequence[str]) -> None:
        self._globs = {pattern: _globs(pattern) for pattern in patterns}
        self._matched = set[str]()

    def match(self, path: str, *, is_folder: bool) -> bool:
        """Return whether a pattern excludes this path, which is relative to the root."""
        is_excluded = False
        for pattern, globs in self._globs.items():
            if pattern.endswith("/") and not is_folder:
                continue
            subject = path if "/" in pattern.rstrip("/") else path.rpartition("/")[2]
            if any(fnmatch(subject, glob) for glob in globs):
                self._matched.add(pattern)
                is_excluded = True
        return is_excluded

    def warnings(self, root: Path) -> list[str]:
        """Return a sentence for each pattern that has matched nothing and begins with the root's own path."""
        absolute = os.path.abspath(root)
        starts = (str(root), absolute, os.path.realpath(root), os.path.basename(absolute))
        sentences = list[str]()
        for pattern in self._globs:
            if pattern in self._matched:
                continue
            typed = os.path.expanduser(pattern).replace(os.sep, "/").removeprefix("./")
            for start in starts:
                below = typed.removeprefix(start.replace(os.sep, "/"))
                if below != typed and below.startswith("/") and below != "/":
                    sentences.append(
                        f"--exclude {shlex.quote(pattern)} matches nothing, because patterns begin inside"
                        f" the folder; write --exclude {shlex.quote(below)}"
                    )
                    break
        return sentences


def _globs(pattern: str) -> list[str]:
    """Return the pattern for `fnmatch`, once with and once without each `**/`."""
    first, *rest = _ANY_FOLDERS.split(pattern.rstrip("/").removeprefix("./").lstrip("/"))
    globs = [first]
    for part in rest:
        globs = [glob + folders + part for glob in globs for folders in ("", "*/")]
    return globs
