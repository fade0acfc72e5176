"""Count the rows that a journal store reads back, or let those reads fail."""

import math
import sqlite3
from contextlib import closing
from functools import partial


class Reads:
    """`count` rows were read so far. Reads fail once it has reached `count_max`."""

    def __init__(self, store):
        self.count, self.count_max = 0, math.inf
        file = store._reading
        file.lookup, file.records = partial(self._counted, file.lookup), partial(self._counted, file.records)

    def fail(self, after=0):
        self.count_max = self.count + after

    def mend(self):
        self.count_max = math.inf

    def _counted(self, read, keys):
        with closing(read(keys)) as rows:
            for row in rows:
                if self.count >= self.count_max:
                    raise sqlite3.OperationalError("disk I/O error")
                self.count += 1
                yield row
