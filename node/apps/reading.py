"""Look-ups for the applications that must go on while the disk cannot be read."""

from collections.abc import Callable

from storage import StoreUnreadable
from validator import Record


def if_readable[*Arguments](
    look_up: Callable[[*Arguments], Record | None], *arguments: *Arguments
) -> Record | None:
    """Return the result of a look-up, or None if the disk cannot be read.

    That is exact for a caller which looks for a hidden record, a tombstone, a notice, a plan's message or a
    file, because the store keeps those in memory.
    """
    try:
        return look_up(*arguments)
    except StoreUnreadable:
        return None
