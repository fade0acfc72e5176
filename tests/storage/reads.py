"""Count the rows that a journal store reads back, or let those reads fail."""

import math
import sqlite3
from contextlib import closing


class Reads:
    """`count` rows were read so far. Reads fail once it has reached `count_max`."""

    def __init__(self, store):
        self.count, self.count_max = 0, math.inf
        self._lookup, store._reading.lookup = store._reading.lookup, self._counted

    def fail(self, after=0):
        self.count_max = self.count + after

    def mend(self):
        self.count_max = math.inf

    def _counted(self, keys):
        with closing(self._lookup(keys)) as rows:
            for row in rows:
                if self.count >= self.count_max:
                    raise sqlite3.OperationalError("disk I/O error")
                self.count += 1
                yield row
