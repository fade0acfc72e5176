"""Let SQLite rule out the records that lack a search's words, so that only the others are read and verified.

SQLite returns the keys of the rows that it rules out, and these are subtracted from the keys of the index. So
whatever SQLite does not see remains a candidate: a record that is not saved yet, one with its own TTL, whose
row has another key, and one whose row is hidden by damage. A damaged row that is ruled out goes unnoticed.
"""

import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from time import perf_counter

from storage.base import StoreUnreadable
from storage.index import Index
from storage.journal.rows import SLICE_S, Rows
from validator.record import KEY_BYTES

# A longer text is left to the reader, which searches it in slices.
TEXT_BYTES_MAX = 16 * 1024

# The rows of one statement. Their number doubles or halves, so that a statement takes about `SLICE_S`.
ROWS_MIN, ROWS_MAX = 4, 2_048

# A statement is interrupted after this time, as when it has left the file cache for a slow disk.
STATEMENT_S_MAX = 0.05


@dataclass(frozen=True, slots=True)
class Sieve:
    """A record is a candidate if its id, text and label together have all `words`, in any letter case.

    Attributes:
        words: one or more, of ASCII without `%` and `_`.
        letters: a record with one of these is a candidate in any case. None of them is ASCII.
        label_parts: so is one whose label has one of these.
    """

    words: tuple[str, ...]
    letters: str = ""
    label_parts: tuple[str, ...] = ()

    def rules_out(self, label: str) -> tuple[str, list[str]]:
        """Return the condition in SQL, and its parameters. `label` is the SQL for a row's label."""
        text = f"(id || raw || {label})"
        may_match = [
            f"length(raw) > {TEXT_BYTES_MAX}",
            " AND ".join([f"{text} LIKE ?"] * len(self.words)),
            # LIKE stops at a NUL. So does `length` of a text, which also counts characters and not bytes.
            f"length({text}) != length(id) + length(raw) + length({label})"
            f" AND (instr(raw, x'00'){f' OR {text} GLOB ?' if self.letters else ''})",
            *[f"instr({label}, CAST(? AS BLOB))"] * len(self.label_parts),
        ]
        values = [f"%{word}%" for word in self.words]
        if self.letters:
            values.append(f"*[{self.letters}]*")
        return f"NOT ({' OR '.join(may_match)})", [*values, *self.label_parts]


def sift(sieve: Sieve, index: Index, rows: Rows) -> Iterator[list[bytes]]:
    """Yield the keys of the candidates, in slices. The store may change between two slices.

    It covers at least the records that the store holds throughout. Raises StoreUnreadable.
    """
    after, count = b"", ROWS_MIN
    last = b"".join(index.keys(max(len(index) - 1, 0), len(index)))
    while after < last and (keys := index.after(after, count)):
        began_s = perf_counter()
        try:
            ruled_out = rows.matching(keys[0], keys[-1], sieve.rules_out, began_s + STATEMENT_S_MAX)
        except sqlite3.Error as error:
            if getattr(error, "sqlite_errorcode", 0) != sqlite3.SQLITE_INTERRUPT:
                raise StoreUnreadable(str(error)) from error
            if count > ROWS_MIN:
                count = max(count // 8, ROWS_MIN)
                yield []
                continue
            ruled_out = b""
        count = max(count // 2, ROWS_MIN) if perf_counter() - began_s > SLICE_S else min(count * 2, ROWS_MAX)
        after = keys[-1]
        if ruled_out == b"".join(keys):
            yield []
        else:
            gone = {ruled_out[at : at + KEY_BYTES] for at in range(0, len(ruled_out), KEY_BYTES)}
            yield [key for key in keys if key not in gone]
