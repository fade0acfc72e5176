"""The label: the canonical encoding of a record's attributes.

It has one `name: value` line for each attribute, sorted by name, so equal attributes give equal bytes on
every node and for every signer.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from validator.attributes import ATTRIBUTES, Place, accepted_in

# The attributes that routes also take as a parameter, or beside `raw` in JSON.
LABEL_NAMES: Final = accepted_in(Place.FIELD)

# All that clients may set.
ATTRIBUTE_NAMES: Final = tuple(ATTRIBUTES)

# In UTF-8. One value may fill all of it.
LABEL_BYTES_MAX: Final = 2_048

ATTRIBUTES_MAX: Final = 16

# In less time, a record may not reach every node.
TTL_S_MIN: Final = 10

_NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")
# Forbidden in ids and labels.
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
# A pattern that begins with a literal is found much faster. The lookbehind requires the start of a line.
_TTL = re.compile(r"ttl: (?<![^\n]ttl: )([1-9][0-9]{0,8})\n")


class LabelError(ValueError):
    """Invalid attributes. The message says which one, and why."""


def write_label(attributes: Mapping[str, str]) -> str:
    """Encode a client's attributes.

    Raises:
        LabelError: an attribute is not allowed, or the label would be too long.
        UnicodeEncodeError: a value has a lone surrogate.
    """
    for name in attributes:
        if name not in ATTRIBUTE_NAMES:
            raise LabelError(f"there is no attribute {name[:32]!r}; use {', '.join(ATTRIBUTE_NAMES)}")
    label = join_label(attributes)
    if label and (error := _attributes_error(label, list(attributes.items()))):
        raise LabelError(error)
    return label


def join_label(attributes: Mapping[str, str]) -> str:
    """Encode attributes without checking them."""
    return "".join(f"{name}: {attributes[name]}\n" for name in sorted(attributes))


def read_label(label: str) -> dict[str, str]:
    return dict(line.split(": ", 1) for line in label.split("\n")[:-1])


def label_error(label: str) -> str:
    """Return what is wrong with a label from a peer, or an empty string."""
    pairs = [line.partition(": ") for line in label.split("\n")]
    names = [name for name, _, _ in pairs[:-1]]
    if pairs[-1] != ("", "", "") or not all(map(_NAME.fullmatch, names)) or names != sorted(set(names)):
        return "the label is not a list of lines `name: value`, sorted by name"
    return _attributes_error(label, [(name, value) for name, _, value in pairs[:-1]])


def _attributes_error(label: str, attributes: Sequence[tuple[str, str]]) -> str:
    if len(label.encode()) > LABEL_BYTES_MAX:
        return f"the attributes are too long; together they may have {LABEL_BYTES_MAX} bytes"
    if len(attributes) > ATTRIBUTES_MAX:
        return f"there are too many attributes; at most {ATTRIBUTES_MAX} are allowed"
    for name, value in attributes:
        if not value or value != value.strip(" "):
            return (
                f"the attribute {name} is empty, or begins or ends with a space; correct it or leave it out"
            )
        if CONTROL.search(value):
            return f"the attribute {name} contains a control character, such as a line break; remove it"
    if "ttl" in dict(attributes) and (label_ttl_ms(label) or 0) < TTL_S_MIN * 1000:
        return f"the attribute ttl is not a whole number of seconds from {TTL_S_MIN} on, such as 600"
    return ""


def label_ttl_ms(label: str) -> int | None:
    """Return the TTL that the label sets, or None if the cluster's default applies."""
    found = _TTL.search(label)
    return None if found is None else int(found[1]) * 1000
