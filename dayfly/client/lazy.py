"""The names of `late_names`, imported at their first use.

An annotation such as `lazy.Watch` costs nothing at the start, and `typing.get_type_hints` still resolves it.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dayfly.client.late_names import *  # noqa: F403 - its `__all__` lists the names
else:

    def __getattr__(name: str) -> object:
        if name.startswith("_"):  # Tools ask every loaded module for names such as `__path__`.
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from dayfly.client import late_names

        return getattr(late_names, name)
