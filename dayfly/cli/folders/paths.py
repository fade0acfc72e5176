"""The mapping between the paths of a folder and the names of its files on the nodes. No I/O.

A name is the path, letter for letter, with two exceptions that keep it a valid id:

- A part loses its direction marks, and is shortened if no disk of Linux could hold it (`portable_parts`).
- A path that is too long for an id is shortened (`name_for`), and stands whole in an attribute. Receivers
  that do not read it save the file under the short name.

Composed and decomposed letters stay as they are, because Linux tells them apart. A typed prefix finds both.
"""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Mapping

from node.inputs.names import NAME_BYTES_MAX
from node.names.prefixes import common_prefix
from node.names.shortened import fitted, name_for, tagged

# The 260 characters that Windows allows have at most 780 bytes. The rest is room for a prefix.
PATH_BYTES_MAX = 1000

_WHOLE_PATH = "filename"
_DIRECTION_MARKS = re.compile(r"[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]")


def portable_parts(entries: Iterable[str]) -> dict[str, str]:
    """Map the entries of one folder to the parts under which they travel. No two get the same."""
    parts = {entry: fitted(unmarked(entry) or entry, NAME_BYTES_MAX) for entry in entries}
    counts = Counter(parts.values())
    return {
        entry: part if part == entry or counts[part] == 1 else tagged(part, entry, NAME_BYTES_MAX)
        for entry, part in parts.items()
    }


def unmarked(path: str) -> str:
    return _DIRECTION_MARKS.sub("", path)


def attributes_for(path: str) -> dict[str, str]:
    """Return what the record needs for `path_of`, which is nothing for most paths."""
    return {} if name_for(path) == path else {_WHOLE_PATH: f'"{path}"'}  # a value cannot end with a space


def path_of(name: str, attributes: Mapping[str, str]) -> str:
    """Return the unchecked path, with its prefix, for a file's name and the attributes of its record."""
    path = attributes.get(_WHOLE_PATH, "")[1:-1]
    # The comparison keeps a token that may write below one prefix from choosing a path below another.
    return unmarked(path if path and name_for(path) == name else name)


def spellings(prefix: str) -> list[str]:
    """Return the prefixes that a typed one can mean, beginning with itself."""
    forms = (unicodedata.normalize(form, unmarked(prefix)) for form in ("NFC", "NFD"))
    return list(dict.fromkeys((prefix, *filter(None, forms))))


def common_start(prefix: str) -> str:
    """Return the prefix to ask a node for, so that the answer has every id for which `is_under` holds."""
    return common_prefix(spellings(prefix))


def is_under(id: str, prefix: str) -> bool:
    """Whether `id` begins with `prefix`, however the letters of each are composed."""
    composed = unicodedata.normalize("NFC", id)
    return any(id.startswith(each) or composed.startswith(each) for each in spellings(prefix))
