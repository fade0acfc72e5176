"""The `subcode` of an HTTP error, which tells apart cases that share one released `code`.

Where a node sends none, a client has to read its wording.
"""

from typing import Literal

Subcode = Literal["", "no-route", "files-max", "unchanged", "counted", "failure-posted"]

# A part of the warning of a node that has set a plain alarm, because its registry has no room for the check.
# A warning has no subcode, so released clients look for these words. With others, they call the node too old.
RINGS_ONLY_ONCE = "so this alarm rings only once"

# Nodes up to 0.2.0 send no subcode. Their messages can no longer change, so these fragments identify the
# cases.
_OLD_WORDING: dict[str, tuple[str, Subcode]] = {
    "not-found": ("no such route; /", "no-route"),
    "too-large": ("--files-max", "files-max"),
    "not-durable": ("; nothing was ", "unchanged"),
}


def infer_subcode(code: str, detail: str) -> Subcode:
    """Return the subcode that an older node's error would have today."""
    fragment, subcode = _OLD_WORDING.get(code, ("", ""))
    return subcode if fragment in str(detail) else ""  # a proxy's JSON can have any type in `detail`
