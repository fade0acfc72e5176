"""Write records in a process of its own, until a test kills it: `python -m tests.storage.journal.child DIR
FIRST MEMORY_BYTES`.

It adds records without end, numbered from FIRST. After each commit it appends the number of the last saved
record to the file DIR/acknowledged. Some records are long enough to need extra pages in the journal.
"""

import os
import sys
from pathlib import Path

from storage import Inserted, StoreLimits
from tests.storage.journals import T0, make_record, open_journal, wait_durable
from validator import Record


def numbered(n: int) -> Record:
    return make_record(n, f"{n} " * (4_000 if n % 97 == 0 else 30))


def main() -> None:
    """Add records until the process is killed."""
    directory, first = Path(sys.argv[1]), int(sys.argv[2])
    store = open_journal(directory, limits=StoreLimits(memory_bytes=int(sys.argv[3])))
    before = store.statistics().seq
    fd = os.open(directory / "acknowledged", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def acknowledge() -> None:
        if store.writer.durable_seq > before:
            os.write(fd, b"%d\n" % (first + store.writer.durable_seq - before - 1))

    store.writer.on_change = acknowledge
    n = first
    while True:
        stored = store.add(numbered(n), T0)
        assert isinstance(stored, Inserted)
        if n % 500 == 0:  # at most a few hundred records wait at a time, as in a real node
            wait_durable(store.writer, stored.seq - 250)
        n += 1


if __name__ == "__main__":
    main()
