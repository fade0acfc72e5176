"""Write the journal of a day without a node, so that its records can be hours old."""

import time
from collections.abc import Callable
from pathlib import Path

from scripts.benches.day.records import SHAPES
from storage.journal.file import create_journal
from validator import Record, sign

# The records cover so much time before now, so a kept journal serves for four hours.
SPAN_MS = 20 * 3_600_000

PLOTTED_VALUES = 75_000
RARE_WORD = "Segfault"


def write_journal(path: Path, store: str, records: int) -> None:
    """Write a store: "logs", or "values-N" with N sensors."""
    first_ms = time.time_ns() // 1_000_000 - SPAN_MS
    fields = _log_lines(records) if store == "logs" else _values(records, int(store.removeprefix("values-")))

    def record(number: int) -> Record:
        id, raw, label = fields(number)
        return Record.of(id, raw, sign(raw), first_ms + number * SPAN_MS // records, label)

    create_journal(path, map(record, range(records)))


def _log_lines(records: int) -> Callable[[int], tuple[str, str, str]]:
    """One line has `RARE_WORD`."""
    shape = SHAPES["150B"]

    def fields(number: int) -> tuple[str, str, str]:
        return shape.id(number), RARE_WORD if number == records // 3 else shape.text(number), ""

    return fields


def _values(records: int, sensors: int) -> Callable[[int], tuple[str, str, str]]:
    """`home/0` has a quarter of the values, but at most about `PLOTTED_VALUES`."""
    every = max(records // PLOTTED_VALUES, 4)

    def fields(number: int) -> tuple[str, str, str]:
        sensor = 1 + (number - number // every) % (sensors - 1) if number % every else 0
        return f"home/{number:022d}", SHAPES["values"].text(number), f"series: {sensor}\n"

    return fields
