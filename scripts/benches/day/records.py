"""Make the records of a busy day, cheaply enough that a node is never kept waiting, and post them."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import cached_property

from scripts.benches.closed import NO_LOGIN, Login
from scripts.benches.nodes import Client
from scripts.benches.throughput import BATCH_RECORDS, CONNECTIONS, post_batches
from validator import sign

TOPICS = 20
SENSORS = 100
BATCH_BYTES = 256_000

# No bench reaches these limits.
RAISED_LIMITS = ("--records-max", "20000000", "--bytes-max", "8GiB")

# With this little memory for records, a small store is already above it.
SMALL_BUDGET = ("--record-memory", "8MiB")


@dataclass(frozen=True)
class Shape:
    """A kind of record: a log line, or with `is_value` a sensor's value. Each id has 27 bytes."""

    text_bytes: int
    has_emoji: bool = False
    is_value: bool = False

    def id(self, number: int) -> str:
        return f"logs{number % TOPICS:02d}/{number:020d}"

    def text(self, number: int) -> str:
        if self.is_value:
            return f"{10 + number % 900 / 10:.1f}"
        return f"{number:010d}{self._padding}"

    @cached_property
    def _padding(self) -> str:
        start = "🚨" if self.has_emoji else ""
        padding = start + " GET /index.html 200" * self.text_bytes
        return padding.encode()[: self.text_bytes - 10].decode()

    def line(self, number: int) -> str:
        """Return the record as a line of a batch."""
        series = f',"attributes":{{"series":"home/{number % SENSORS}"}}' if self.is_value else ""
        return f'{{"id":"{self.id(number)}","raw":"{self.text(number)}"{series}}}\n'

    def signed(self, number: int) -> bytes:
        """Return the record as a body for `/postNewData`."""
        text = self.text(number)
        return json.dumps({"id": self.id(number), "raw": text, "signature": sign(text)}).encode()

    def batches(self, numbers: range) -> Iterator[range]:
        size = min(BATCH_RECORDS, BATCH_BYTES // self.text_bytes)
        return (numbers[start : start + size] for start in range(0, len(numbers), size))


SHAPES = {
    "150B": Shape(150),
    "1KB": Shape(1_000),
    "3KB": Shape(3_000),
    "10KB": Shape(10_000),
    "10KB-emoji": Shape(10_000, has_emoji=True),
    "values": Shape(4, is_value=True),
}


def fill(port: int, shape: Shape, numbers: range, login: Login = NO_LOGIN) -> None:
    """Post the records with these numbers to a node, and check that it stores each."""
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(Client(port, login))) for _ in range(CONNECTIONS)]
        post_batches(("".join(map(shape.line, batch)).encode() for batch in shape.batches(numbers)), clients)
