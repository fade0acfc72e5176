"""Find the prefix that several ids or names share. `os.path.commonprefix` is deprecated."""

from collections.abc import Iterable


def common_prefix(texts: Iterable[str]) -> str:
    """Return the longest text with which all the texts begin, or an empty one if there are none."""
    shared = ""
    for characters in zip(*texts, strict=False):
        if len(set(characters)) > 1:
            break
        shared += characters[0]
    return shared
