"""Know which nodes hold which chunks of one file, and choose the chunk to ask a peer for.

A set of chunks is an integer with one bit for each chunk. So a choice takes a few operations, even for a
very large file.
"""

from dataclasses import dataclass, field
from random import Random
from typing import Final, NamedTuple

from cluster.protocol.messages import NEXT_CHUNK
from validator.manifest import CHUNK_BYTES, PAGE_CHUNKS

WAITING, ON_DEMAND, NO_ROOM, FETCHING, COMPLETE = "waiting", "on-demand", "no-room", "fetching", "complete"
"""What a node does with a file."""

# A manifest can promise any size, so nothing may take memory by the size of a file before it has room.
EVERY_CHUNK: Final = -1
"""The set of all chunks of a file. In Python, all bits of this number are set."""

AHEAD_CHUNKS: Final = 4
"""How many chunks to fetch first, from the one that a client reads."""

RARE_COPIES_MAX: Final = 4
"""With more copies than this, all chunks count as equally common."""


class Holding(NamedTuple):
    """What one node holds of a file. The message `Have` explains the fields."""

    state: str
    bits: int = 0
    has_unsent: bool = False
    keeps: bool = False
    rate: int = 0


@dataclass(slots=True, eq=False)
class Spread:
    """What this node and its peers hold of one file. Only the swarm changes it."""

    content: bytes
    chunks: int
    pages: int
    state: str
    bits: int = 0
    unsent: int = 0  # only on the node that accepted the upload: the chunks that it gave to nobody yet
    keeps: bool = False
    everywhere: bool = False
    peers: dict[bytes, Holding] = field(default_factory=dict[bytes, Holding])
    readers: dict[object, int] = field(default_factory=dict[object, int])  # the chunk that each client reads
    began: tuple[float, int] | None = None  # when this node first asked, and how many chunks it held then
    rate: int = 0

    @property
    def missing(self) -> int:
        """The chunks and pages that this node lacks. Use this only for a file that has room."""
        return ((1 << self.chunks + self.pages) - 1) & ~self.bits

    @property
    def offered(self) -> int:
        """The chunks and pages that at least one peer holds."""
        bits = 0
        for holding in self.peers.values():
            bits |= holding.bits
        return bits

    @property
    def wanted(self) -> int:
        """What this node can use now. It needs the pages first, to check the chunks."""
        missing = self.missing
        return missing >> self.chunks << self.chunks or missing

    @property
    def urgent(self) -> int:
        """The chunks that clients are about to read."""
        bits = 0
        for number in self.readers.values():
            bits |= ((1 << AHEAD_CHUNKS) - 1) << number
        return bits

    @property
    def lost(self) -> int:
        """How many chunks neither this node nor a peer holds."""
        return self.chunks - self.count(self.bits | self.offered)

    @property
    def left_s(self) -> float:
        """How many more seconds this node needs at its present rate. 0 if it has no rate yet."""
        return (self.chunks - self.count(self.bits)) * CHUNK_BYTES / self.rate if self.rate else 0.0

    def holds(self, number: int) -> bool:
        """Return whether this node holds a chunk, and the page with which it can check the chunk."""
        page = self.chunks + number // PAGE_CHUNKS if self.pages and number < self.chunks else number
        return bool(self.bits >> number & self.bits >> page & 1)

    def count(self, bits: int) -> int:
        """Return how many chunks are in a set. Pages do not count."""
        if bits < 0:
            return self.chunks - self.count(~bits)
        return bits.bit_count() - (bits >> self.chunks).bit_count()

    def choose(self, holding: Holding, unasked: int, rng: Random) -> int | None:
        """Choose which of the `unasked` chunks to ask a peer for. Return None if it holds none of them.

        1. A chunk for which a client waits comes first.
        2. The origin gives out each chunk once before it gives any twice. It chooses the chunk itself, so
           that no two nodes get the same.
        3. Otherwise, choose a chunk that the fewest peers hold.
        """
        useful = holding.bits & unasked
        if not useful:
            return None
        if first := useful >> self.chunks << self.chunks or useful & self.urgent:
            return lowest(first)
        if holding.has_unsent:
            return NEXT_CHUNK
        rarest, skip = self._rarest(useful), rng.randrange(self.chunks)
        return lowest(rarest >> skip << skip or rarest)

    def _rarest(self, useful: int) -> int:
        more_than = [0] * RARE_COPIES_MAX  # at place n: the chunks that more than n incomplete peers hold
        for holding in self.peers.values():
            carry = 0 if holding.bits == EVERY_CHUNK else holding.bits & useful
            for place, bits in enumerate(more_than):
                more_than[place], carry = bits | carry, bits & carry
        return next((rare for bits in more_than if (rare := useful & ~bits)), useful)


def lowest(bits: int) -> int:
    """Return the number of the first chunk in a set."""
    return (bits & -bits).bit_length() - 1
