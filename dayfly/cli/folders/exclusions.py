"""The patterns of `send --exclude`.

As in rsync, a slash at the end means folders only, and one elsewhere ties the pattern to the root. A `*` also
matches a slash. As in git, `**/` at the start or after a slash also matches no folder at all.

A pattern that misses publishes a file, so one that can be read in several ways matches in all of them:
brackets also stand for themselves, a path may also begin with the root's own, and composed letters equal
decomposed ones.
"""

import os
import re
from collections.abc import Sequence
from fnmatch import fnmatch
from pathlib import Path
from unicodedata import normalize

_ANY_FOLDERS = re.compile(r"(?<![^/])\*\*/")


class Exclusions:
    """Matches the paths below `folder`. Patterns begin there, and also in `above`, which contains it."""

    def __init__(self, patterns: Sequence[str], folder: Path, above: Path | None = None) -> None:
        roots = {"": folder}  # by the way from each to `folder`
        if above is not None:
            roots[_comparable(os.path.relpath(folder, above)) + "/"] = above
        self._rules = [
            (pattern, way, _globs(pattern, root))
            for pattern in map(_comparable, patterns)
            for way, root in roots.items()
        ]

    def match(self, path: str, *, is_folder: bool) -> bool:
        """Return whether a pattern excludes this path, which is relative to the folder."""
        path = _comparable(path)
        for pattern, way, globs in self._rules:
            if pattern.endswith("/") and not is_folder:
                continue
            subject = way + path if "/" in pattern.rstrip("/") else path.rpartition("/")[2]
            if any(fnmatch(subject, glob) for glob in globs):
                return True
        return False


def common_folder(paths: Sequence[Path]) -> Path:
    """Return the folder of which several arguments count as entries, as after a shell has expanded `*`.

    Raises ValueError if they are on different drives.
    """
    return Path(os.path.commonpath([os.path.dirname(os.path.abspath(path)) for path in paths]))


def excluded_arguments(paths: Sequence[Path], patterns: Sequence[str], root: Path) -> list[Path]:
    """Return those of `paths` that match, or lie in a folder below `root` that matches."""
    match = Exclusions(patterns, root).match

    def is_excluded(path: Path) -> bool:
        below = Path(os.path.relpath(path, root))
        return match(str(below), is_folder=path.is_dir()) or any(
            match(str(folder), is_folder=True) for folder in below.parents[:-1]
        )

    return list(filter(is_excluded, paths))


def _comparable(path: str) -> str:
    return normalize("NFC", path).replace(os.sep, "/")


def _globs(pattern: str, root: Path) -> list[str]:
    """Return each reading of the pattern for `fnmatch`, relative to `root`."""
    pattern = pattern.rstrip("/").removeprefix("./")
    readings = {pattern.lstrip("/")}
    typed = _comparable(os.path.abspath(os.path.expanduser(pattern)))
    absolute = os.path.abspath(root)
    by_name = (pattern.removeprefix("**/"), Path(absolute).name)
    for path, start in ((typed, absolute), (typed, os.path.realpath(root)), by_name):
        start = _comparable(start) + "/"
        if "/" in pattern and path.startswith(start):
            readings.add(path.removeprefix(start))
    readings |= {reading.replace("[", "[[]") for reading in readings}
    return [glob for reading in readings for glob in _with_any_folders(reading)]


def _with_any_folders(pattern: str) -> list[str]:
    """Return the pattern once with and once without each `**/`."""
    first, *rest = _ANY_FOLDERS.split(pattern)
    globs = [first]
    for part in rest:
        globs = [glob + folders + part for glob in globs for folders in ("", "*/")]
    return globs
