"""Write many rows with few SQL statements.

`executemany` releases the GIL for each row. While the event loop is busy, the journal's thread then spends
most of its time waiting to get it back. A statement with many rows releases it as often as one with a single
row does.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from validator import Record

# SQLite copies the values of a statement, and keeps them while the statement is cached.
STATEMENT_CHARS_MAX = 256 * 1024

# `sqlite3` binds a `bytearray` directly, but first looks for an adapter for `bytes`.
Row = Sequence[bytearray | int]


def execute_bulk(connection: sqlite3.Connection, template: str, rows: Sequence[Row]) -> None:
    """Execute `template` for all rows, in order. Its `{}` stands for a list such as `(?,?),(?,?)`."""
    if not rows:
        return
    columns = len(rows[0])
    placeholders = f"({','.join('?' * columns)})"
    rows_max = connection.getlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER) // columns
    while rows:
        # Each count is compiled and cached as a statement of its own, so only powers of two are used.
        count = 2 ** (min(len(rows), rows_max).bit_length() - 1)
        statement = template.format(",".join([placeholders] * count))
        connection.execute(statement, list(chain.from_iterable(rows[:count])))
        rows = rows[count:]


def statement_batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    """Yield lists of records within `STATEMENT_CHARS_MAX`. A longer record gets a list of its own."""
    some: list[Record] = []
    chars = 0
    for record in records:
        size = len(record.raw) + len(record.label)
        if some and chars + size > STATEMENT_CHARS_MAX:
            yield some
            some, chars = [], 0
        some.append(record)
        chars += size
    if some:
        yield some
