"""Turns subclasses of `str` into plain texts.

A member of `class Topic(str, Enum)` is a `str` for type checkers, `+`, `encode` and `quote`. But `str()`,
f-strings and `Path` turn it into `Topic.CHANGED`, so a caller's argument needs `plain_text` before those.
"""


def plain_text[T](given: T) -> T | str:
    """Return the characters of any `str` as a plain one, and other objects as they are."""
    return str.__str__(given) if isinstance(given, str) else given
