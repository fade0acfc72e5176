"""Likely mistakes in a prefix of ids. None is an error, because an id may have any of these characters."""

import re

from node.system import shell_line


def prefix_warning(prefix: str, option: str, *, repeatable: bool = False, makes_ids: bool = False) -> str:
    """Return a warning that says what to type instead, or "" if the prefix looks right.

    Args:
        option: the name under which the user gave the prefix.
        repeatable: whether the user can give `option` several times.
        makes_ids: whether the prefix goes before new ids, instead of selecting records.
    """
    if _looks_like_list(prefix):
        parts = [part.strip().rstrip("*") for part in re.split(",|(?<=/) ", prefix) if part.strip()]
        fixes = [shell_line([option, part]) for part in parts]
        if not option.startswith("--"):  # It is a field of a file or of a request.
            return f"{prefix!r} is one prefix; for several, give {option} once for each, without commas"
        if repeatable:
            return f"{prefix!r} is one prefix; for several, write {' '.join(fixes)}"
        return f"{prefix!r} is one prefix, not a list; write {fixes[0]}"
    if (start := start_of_pattern(prefix)) is not None:
        return f"the prefix {prefix!r} cannot have wildcards; write {shell_line([option, start])}"
    if re.fullmatch(r"/[\w-]+/?", prefix):  # This is how a topic stands in a URL.
        return f"a topic's ids begin without a slash; write {shell_line([option, prefix.strip('/') + '/'])}"
    if makes_ids and "/" not in prefix and prefix[-1:].isalnum():
        return f"without a slash, {prefix!r} is not a topic; write {shell_line([option, prefix + '/'])}"
    return ""


def start_of_pattern(text: str) -> str | None:
    """Return the text before the first wildcard of a shell or of MQTT, or None if there is no wildcard."""
    # MQTT's wildcards are whole levels, so `c++/` has none.
    wildcard = re.search(r"\*|(?<![^/])(\+(?![^/])|#$)", text)
    return text[: wildcard.start()] if wildcard else None


def _looks_like_list(prefix: str) -> bool:
    """Return True for `a/,b/`, `a/ b/` and `a,b`, but not for a name such as `Smith, John/`."""
    if "/," in prefix or "*," in prefix or "/ " in prefix:
        return True
    return "," in prefix.strip(",") and "/" not in prefix and prefix.split() == [prefix]
