"""Search the memory of this process for a text that nobody should hold any more."""

import gc
from itertools import filterfalse

import msgspec


def holders(needle: str, size_min: int) -> list[str]:
    """Return the types of the objects that hold a text or bytes with `needle`, of at least this size."""
    gc.unfreeze()  # Nodes and tests hide their oldest objects from the garbage collector.
    gc.collect()
    found = []
    seen = {}
    # There are millions of references, so a whole level of objects is opened with one call.
    level = gc.get_objects()
    while level:
        untracked = {id(each): each for each in filterfalse(gc.is_tracked, _referents(level))}
        new = [each for key, each in untracked.items() if key not in seen]
        seen |= untracked
        if texts := {id(each) for each in new if _contains(each, needle, size_min)}:
            for each in level:
                if each is not seen and not texts.isdisjoint(map(id, _referents([each]))):
                    found.append(type(each).__name__)
        level = new
    gc.freeze()  # Otherwise each later collection in this process would visit all modules and tests.
    return found


def _referents(objects):
    referents = gc.get_referents(*objects)
    for each in objects:
        if issubclass(type(each), msgspec.Struct):  # The garbage collector does not look into all of them.
            referents += msgspec.structs.astuple(each)
    return referents


def _contains(each, needle, size_min):
    if isinstance(each, str):
        return len(each) >= size_min and needle in each
    return isinstance(each, (bytes, bytearray)) and len(each) >= size_min and needle.encode() in each
