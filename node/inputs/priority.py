"""Priorities, with ntfy's names and numbers."""

from typing import Final

PRIORITIES: Final = ("min", "low", "default", "high", "max")

_LEVELS: Final = {
    **{name: level for level, name in enumerate(PRIORITIES, 1)},
    **{str(level): level for level in range(1, 6)},
    "urgent": 5,
}


def priority_level(text: str) -> int | None:
    """Return 1 to 5 for a name in any letter case or a number, and None for anything else."""
    return _LEVELS.get(text.strip().lower())


def required_level(text: str) -> int:
    """Like `priority_level`, but raises ValueError."""
    level = priority_level(text)
    if level is None:
        raise ValueError(f"{text[:40]!r} is not a priority; use {', '.join(PRIORITIES)}, urgent, or 1 to 5")
    return level
