"""Shorten a file's path so that it fits an id. Senders and nodes must arrive at the same name."""

import hashlib
import re

from validator.size_and_time import ID_BYTES_MAX

_ENDING = re.compile(r"(?<=.)(\.tar)?\.[A-Za-z0-9]{1,16}\Z")


def ending_of(name: str) -> str:
    """Return the extension of a file name, such as `.txt` or `.tar.gz`, or ""."""
    found = _ENDING.search(name)
    return found[0] if found else ""


def name_for(path: str) -> str:
    """Return the name on the nodes for a path that begins with the prefix and has portable parts."""
    return fitted(path, ID_BYTES_MAX)


def fitted(text: str, bytes_max: int) -> str:
    return text if len(text.encode(errors="replace")) <= bytes_max else tagged(text, text, bytes_max)


def tagged(text: str, original: str, bytes_max: int) -> str:
    """Put a hash of `original` before the ending of `text`, and cut the rest so that it fits."""
    ending = ending_of(text)
    tail = f"~{hashlib.sha256(original.encode(errors='replace')).hexdigest()[:16]}{ending}"
    head = text.removesuffix(ending).encode(errors="replace")[: bytes_max - len(tail)]
    return head.decode(errors="ignore") + tail
