"""A discrete-event simulation of time, machines and the network.

All randomness follows from the seed. Each event adds a line to the trace, whose hash must be equal in two
runs of one seed.
"""

import heapq
import itertools
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from random import Random
from typing import TYPE_CHECKING

from cluster.links.intake import ADMIT_RECORDS
from cluster.protocol import engine_io as io
from storage import StoreLimits
from tests.sim.bottleneck import Bottleneck
from validator import Record

if TYPE_CHECKING:
    from tests.sim.host import Host
    from tests.sim.scale_probe import Probe

START_WALL_MS = 1_700_000_000_000

# More events at one instant than both limits, the second for each running host, are a busy loop. The largest
# normal burst (one of seven nodes resumes) needs less than a tenth.
EVENTS_AT_ONCE_MAX = 5_000
EVENTS_AT_ONCE_AND_HOST_MAX = 100


def slice_records(seed: int) -> int:
    """Return the size of a seed's slices. Only small ones split the short pages of a simulation."""
    return (ADMIT_RECORDS, 24, 24)[seed % 3]


class Violation(AssertionError):
    """An invariant is broken. The message says which, and where."""


@dataclass(frozen=True, slots=True)
class Machine:
    """A simulated machine. It stays the same when its node ends and another node starts.

    Attributes:
        address: `host:port` of its peer port.
        offset_ms, drift_ppm: how much its wall clock differs from the true time, and how fast that changes.
        limits: limits of the store of its node.
        far: whether its clock is too wrong to take part in the cluster.
    """

    address: str
    offset_ms: int = 0
    drift_ppm: float = 0.0
    limits: StoreLimits = field(default_factory=StoreLimits)
    far: bool = False


class World:
    """`delay_s` is the range of packet delays. `watch` is called with each line of the trace."""

    def __init__(
        self,
        seed: int,
        delay_s: tuple[float, float] = (0.001, 0.001),
        *,
        ttl_ms: int = 24 * 3_600_000,
        multicast: bool = True,
        watch: Callable[[str], None] | None = None,
    ) -> None:
        self.rng = Random(f"world {seed}")
        self.delay_s = delay_s
        self.ttl_ms = ttl_ms
        self.multicast = multicast
        self.mesh: tuple[int, int] = (64, 48)  # sizes at which nodes change their number of links
        self.slice_records = ADMIT_RECORDS  # a node admits a message in slices of this size
        self.now_s = 0.0
        self.hosts: list[Host] = []  # all nodes, also ended ones, in order of their start
        self._living: dict[str, Host] = {}  # by address, in order of start
        self.cut: set[tuple[str, str]] = set()  # (from, to): pairs of addresses with a cut connection
        self.bottlenecks: dict[tuple[str, str], Bottleneck] = {}  # by (from, to); other paths have no rate
        self.walls: set[frozenset[str]] = set()  # pairs of addresses that can never connect
        self.sides: dict[str, int] = {}  # address: its part of a split network
        self.dark: set[str] = set()  # addresses of machines without power
        self.steps_ms: Counter[str] = Counter()  # how much each machine's clock was changed
        self.loss: dict[int, float] = {}  # frame type: share of frames that are dropped
        self.beacon_loss = 0.0
        self.posted: dict[bytes, tuple[Record, float]] = {}  # digest: the accepted record, and when
        self.latencies_s: list[float] = []
        self.totals: Counter[str] = Counter()
        self.own_dials: Counter[str] = Counter()  # by the name of a node: how often it has dialled itself
        self.probe: Probe | None = None
        self.on_ready: Callable[[Host, io.ReportReady], None] = lambda host, report: None
        self.events = 0
        self.events_at_once_max = EVENTS_AT_ONCE_MAX
        self._watch = watch
        self._hash = blake2b(digest_size=8)
        self._heap: list[tuple[float, int, Callable[[], object]]] = []
        self._count = itertools.count()
        self._at_once = 0

    # --- time -------------------------------------------------------------------------------------------

    def at(self, when_s: float, action: Callable[[], object]) -> None:
        heapq.heappush(self._heap, (max(when_s, self.now_s), next(self._count), action))

    def run(self, seconds: float) -> None:
        self.run_until(lambda: False, seconds, every_s=seconds)

    def run_until(self, condition: Callable[[], bool], seconds: float, every_s: float = 0.0) -> bool:
        """Return whether `condition` came true. It is evaluated at most once in `every_s`."""
        end_s, ask_s = self.now_s + seconds, self.now_s
        while True:
            if self.now_s >= ask_s:
                if condition():
                    return True
                ask_s = self.now_s + every_s
            if not self._heap or self._heap[0][0] > end_s:
                self.now_s = end_s
                return condition()
            self._step()

    def _step(self) -> None:
        when_s, _, action = heapq.heappop(self._heap)
        self._at_once = self._at_once + 1 if when_s == self.now_s else 0
        if self._at_once > self.events_at_once_max:
            self._check_for_busy_loop()
        self.now_s = when_s
        self.events += 1
        action()

    def _check_for_busy_loop(self) -> None:
        if self._at_once > EVENTS_AT_ONCE_AND_HOST_MAX * len(self._living):
            raise Violation(f"busy loop: {self._at_once} events at {self.now_s:.6f} s")

    def wall_ms(self, machine: Machine) -> int:
        elapsed_ms = self.now_s * 1000 * (1 + machine.drift_ppm / 1e6)
        return START_WALL_MS + int(elapsed_ms) + machine.offset_ms + self.steps_ms.get(machine.address, 0)

    # --- the trace --------------------------------------------------------------------------------------

    def note(self, what: str) -> None:
        line = f"{self.now_s:.6f} {what}"
        self._hash.update(line.encode())
        if self._watch is not None:
            self._watch(line)

    @property
    def hash(self) -> str:
        return self._hash.hexdigest()

    # --- the network ------------------------------------------------------------------------------------

    def started(self, host: Host) -> None:
        self.hosts.append(host)
        self._living[host.address] = host

    def ended(self, host: Host) -> None:
        del self._living[host.address]

    def addresses_changed(self) -> None:
        """Call this after running hosts have got other machines."""
        self._living = {host.address: host for host in self.living()}

    def living(self) -> list[Host]:
        """Return all running nodes, in the order of their start."""
        return list(self._living.values())

    def host_at(self, address: str) -> Host | None:
        return self._living.get(address)

    def passes(self, source: str, target: str) -> bool:
        if self.walls and frozenset((source, target)) in self.walls:
            return False
        if self.sides and self.sides.get(source) != self.sides.get(target):
            return False
        return (source, target) not in self.cut and source not in self.dark and target not in self.dark

    def delay(self) -> float:
        return self.rng.uniform(*self.delay_s)

    def thin_round_trip_s(self, source: str, target: str) -> float:
        """Return what a thin link between two machines now adds to a round trip."""
        if (source, target) not in self.bottlenecks:
            return 0.0
        return sum(self.bottlenecks[way].delay_s(self.now_s) for way in ((source, target), (target, source)))

    def beacon(self, sender: Host) -> None:
        """Deliver a beacon to all nodes that the network reaches. It may be lost, arrive twice, or overtake
        others."""
        if not self.multicast:
            return
        heard = io.BeaconReceived(sender.node_id, sender.address)
        for host in self.living():
            if host is sender or not self.passes(sender.address, host.address):
                continue
            copies = 0 if self.rng.random() < self.beacon_loss else 1 + (self.rng.random() < 0.05)
            for _ in range(copies):
                self.at(self.now_s + self.delay(), partial(host.deliver, heard))
