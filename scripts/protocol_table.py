"""Rewrite the tables of messages in docs/contributing/protocol.md from the code.

python scripts/protocol_table.py
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

from msgspec import inspect

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster.protocol.codec import _SKIPPABLE
from cluster.protocol.messages import Message

PAGE = Path(__file__).resolve().parent.parent / "docs" / "contributing" / "protocol.md"
_GENERATED = re.compile(r"(?<=<!-- generated -->\n).*(?=<!-- end -->)", re.DOTALL)
_SCALARS = {inspect.IntType: "int", inspect.StrType: "str", inspect.BoolType: "bool", inspect.NoneType: "nil"}


def tables() -> Iterator[str]:
    nested: dict[str, inspect.StructType] = {}

    def name_of(kind: inspect.Type) -> str:
        match kind:
            case inspect.StructType():
                nested[kind.cls.__name__] = kind
                return kind.cls.__name__
            case inspect.ListType() | inspect.VarTupleType():
                return f"[{name_of(kind.item_type)}]"
            case inspect.UnionType():
                return " or ".join(map(name_of, kind.types))
            case inspect.BytesType():
                return (
                    f"bin{kind.max_length}"
                    if kind.min_length and kind.min_length == kind.max_length
                    else "bin"
                )
        return _SCALARS[type(kind)]

    def fields(kind: inspect.StructType) -> str:
        return ", ".join(f"`{f.name}{'' if f.required else '?'}` {name_of(f.type)}" for f in kind.fields)

    yield "| type | message | critical | fields |\n|---|---|---|---|\n"
    for number, message in enumerate(get_args(Message), 1):
        critical = "no" if message in _SKIPPABLE else "yes"
        yield f"| {number} | `{message.__name__}` | {critical} | {fields(inspect.type_info(message))} |\n"
    yield "\n| nested array | fields |\n|---|---|\n"
    for name, kind in sorted(nested.items()):
        yield f"| `{name}` | {fields(kind)} |\n"


def updated(page: str) -> str:
    page, count = _GENERATED.subn("".join(tables()), page)
    assert count == 1, "the page lacks the comments around the tables"
    return page


if __name__ == "__main__":
    PAGE.write_text(updated(PAGE.read_text()))
