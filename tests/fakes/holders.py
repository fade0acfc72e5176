"""Search the memory of this process for a text that nobody should hold any more."""

import gc
from types import ModuleType
from typing import Any

import msgspec

_LEAVES = int | float | type | ModuleType


def holders(needle: str, size_min: int) -> list[str]:
    """Return, for each living text or byte string that contains `needle` and has at least `size_min`
    characters, the types of the objects through which it can be reached."""
    gc.unfreeze()  # nodes and tests hide their oldest objects from the garbage collector
    gc.collect()
    parents: dict[int, Any] = {}
    waiting: list[tuple[Any, Any]] = [(o, None) for o in gc.get_objects()]
    own = {id(parents), id(waiting)}
    found: list[Any] = []
    while waiting:
        each, parent = waiting.pop()
        if id(each) in parents or id(each) in own:
            continue
        parents[id(each)] = parent
        if isinstance(each, str):
            found += [each] * (len(each) >= size_min and needle in each)
        elif isinstance(each, bytes | bytearray):
            found += [each] * (len(each) >= size_min and needle.encode() in each)
        elif isinstance(each, msgspec.Struct):  # the garbage collector does not look into all of them
            waiting += [(getattr(each, name), each) for name in each.__struct_fields__]
        elif not isinstance(each, _LEAVES):
            waiting += [(o, each) for o in gc.get_referents(each)]
    return [_chain(each, parents) for each in found]


def _chain(each: object, parents: dict[int, Any]) -> str:
    names: list[str] = []
    while each is not None and len(names) < 9:
        names.append(f"{type(each).__name__} {getattr(each, '__qualname__', '')}".strip())
        each = parents.get(id(each))
    return " in ".join(names)
