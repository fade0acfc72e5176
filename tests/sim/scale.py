"""Simulate a large cluster without random faults, to measure it.

The nodes start, connect through the first few nodes, and settle. Then records are posted. Scenarios
(tests/sim/scale_scenarios.py) decide what else happens, and a probe (tests/sim/scale_probe.py) records the
results. A link takes `link_ms` on average, and nothing else takes time. docs/reference/performance.md
says what this leaves out.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from cluster.membership.member_list import FACT_S, FACT_TTL_PERIODS
from node.admission import PostResult
from tests.sim.host import Host
from tests.sim.scale_members import SHARED_FROM, SharedMembers
from tests.sim.scale_overlay import Graph, changed_share, flood, graph, islands
from tests.sim.scale_probe import Probe
from tests.sim.world import Machine, Violation, World

# The first nodes, which all others `--join`.
SEEDS = 3

JOINS_PER_S = 400.0
# Starts are spread over at least this time. A thousand nodes take 2.5 s.
JOIN_S_MIN = 2.0

STABLE_S = 2.0
STABLE_SHARE = 0.001
# A cluster has settled when few links change for a while, or after this time if it is connected.
SETTLE_S_MAX = 90.0

# Between two checks and progress reports.
SLICE_S = 0.25

# Records for which flooding is computed as a baseline. Each takes a search of the graph.
FLOODS_MAX = 25

# A typical log line.
RAW_BYTES = 200

# Gets the current step and its progress from 0 to 1.
Progress = Callable[[str, float], None]

# Gets each line of the trace.
Watch = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Setup:
    """The settings of a simulation.

    Attributes:
        nodes, records: their number. origins: number of nodes to which clients post, in turns.
        seconds: how long clients post.
        loss: share of frames that are lost after the cluster has settled.
        churn: share of the nodes that are replaced in a minute (only for the scenario `churn`).
        link_ms: average delay of a link. Each packet takes 0.5 to 1.5 times as long.
        seed: start of the random generator.
        mesh: cluster sizes at which nodes change between few links and links with all; see `EngineConfig`.
        shared: whether all nodes share one member list, instead of sending it to each other; None: only in a
            large cluster.
    """

    nodes: int = 100
    records: int = 100
    seconds: float = 5.0
    origins: int = 1
    loss: float = 0.0
    churn: float = 0.5
    link_ms: float = 1.0
    seed: int = 0
    mesh: tuple[int, int] = (64, 48)
    shared: bool | None = None

    @property
    def delay_s(self) -> tuple[float, float]:
        return self.link_ms * 0.0005, self.link_ms * 0.0015


class Cluster:
    def __init__(
        self,
        setup: Setup,
        progress: Progress | None = None,
        watch: Watch | None = None,
    ) -> None:
        self.setup = setup
        self.rng = Random(f"scale {setup.seed}")
        self.world = World(setup.seed, setup.delay_s, multicast=False, watch=watch)
        self.world.mesh = setup.mesh
        self.probe = self.world.probe = Probe(self.world)
        self.machines = [Machine(_address(number)) for number in range(setup.nodes)]
        self.settled_s = 0.0
        self._say = progress or _say_nothing
        self._seeds = tuple(m.address for m in self.machines[:SEEDS])
        self._posts = 0
        self._started_s: dict[bytes, float] = {}
        shared = setup.nodes >= SHARED_FROM if setup.shared is None else setup.shared
        self._members = SharedMembers() if shared else None

    # --- lifecycle --------------------------------------------------------------------------------------

    def start(self, machine: Machine) -> Host:
        self.world.dark.discard(machine.address)
        host = Host(self.world, machine, self._seeds)
        self._started_s[host.node_id] = self.world.now_s
        if self._members is not None:
            self._members.add(host)
        return host

    def join(self) -> None:
        """Start all nodes and wait until their links settle.

        Raises:
            Violation: some nodes are still not connected with the others when the time is over.
        """
        world = self.world
        join_s = max(len(self.machines) / JOINS_PER_S, JOIN_S_MIN)
        for number, machine in enumerate(self.machines):
            when_s = 0.0 if number < SEEDS else self.rng.uniform(0.1, join_s)
            world.at(when_s, partial(self.start, machine))
        self.run(join_s, "joining")
        self.settle("settling")
        self.settled_s = world.now_s

    def settle(self, what: str) -> None:
        """Wait until the links hardly change any more."""
        before: Graph = {}
        still_s = 0.0
        start_s = self.world.now_s
        while still_s < STABLE_S or len(before) < 2:
            waited_s = self.world.now_s - start_s
            if waited_s > SETTLE_S_MAX:
                break
            self._say(what, waited_s / SETTLE_S_MAX)
            self.world.run(SLICE_S)
            now = graph(self.world)
            still = changed_share(before, now) <= STABLE_SHARE and islands(now) == 1
            still_s = still_s + SLICE_S if still else 0.0
            before = now
        if islands(before) != 1:
            raise Violation(f"the cluster is in {islands(before)} separate parts after {SETTLE_S_MAX:.0f} s")

    def gossip_members(self) -> None:
        """From now on, let each node keep its own member list."""
        if self._members is not None:
            self._members.hand_out(self.world.living())
            self._members = None

    def kill(self, host: Host, *, power: bool = True) -> None:
        """Kill a node. If `power` is true, its machine stays on and resets the links."""
        host.crash(power=power)
        if self._members is not None:
            self.world.at(self.world.now_s + FACT_S * FACT_TTL_PERIODS, partial(self._remove_member, host))

    def replace(self, host: Host) -> None:
        """Kill a node, and start another one at the same address a second later."""
        self.kill(host)
        self.world.at(self.world.now_s + 1.0, partial(self.start, host.machine))

    def _remove_member(self, host: Host) -> None:
        """Remove a killed node from the shared member list, unless a new node at its address has already
        replaced it."""
        if self._members is not None and self.world.host_at(host.address) is None:
            self._members.remove(host)

    def started_s(self, host: Host) -> float:
        return self._started_s[host.node_id]

    # --- records ----------------------------------------------------------------------------------------

    def post(self, host: Host, *, compare: bool = True) -> bytes:
        """Post a record to a node. Return the digest of the record.

        Args:
            compare: whether to compute also how simple flooding would have spread the record.

        Raises:
            Violation: the node did not accept it.
        """
        self._posts += 1
        raw = f"record {self._posts} ".ljust(RAW_BYTES, ".")
        submission = host.submit(f"id {self._posts}", raw)
        if submission.result is not PostResult.STORED or submission.record is None:
            raise Violation(f"{host} answered a new record with {submission.result.value!r}")
        track = self.probe.posted(host, submission.record)
        if compare:
            delay_s, rng = self.setup.delay_s, Random(f"flood {self.setup.seed} {self._posts}")
            track.flooded = flood(graph(self.world), host.node_id, delay_s, rng)
        return submission.record.digest

    def post_by_turns(
        self,
        origins: list[Host],
        records: int,
        seconds: float,
        what: str = "posting",
        *,
        compare: bool = True,
    ) -> None:
        """Post records at regular intervals to the origins in turn. If an origin has died, use another
        node."""
        start_s = self.world.now_s
        every = max(records // FLOODS_MAX, len(origins) + 1 if records > FLOODS_MAX else 1)
        for number in range(records):
            self.run(start_s + number * seconds / records - self.world.now_s, what, number / records)
            origin = origins[number % len(origins)]
            if not origin.alive:
                origin = self.rng.choice(self.world.living())
            chosen = number % every == 0 or number < min(len(origins), FLOODS_MAX)
            self.post(origin, compare=compare and chosen)
        self.run(start_s + seconds - self.world.now_s, what, 1.0)

    # --- time -------------------------------------------------------------------------------------------

    def run(self, seconds: float, what: str, part: float = 0.0) -> None:
        start_s = self.world.now_s
        while (left_s := start_s + seconds - self.world.now_s) > 1e-9:
            self._say(what, part or 1 - left_s / seconds)
            self.world.run(min(left_s, SLICE_S))

    def run_until(self, condition: Callable[[], bool], seconds: float, what: str, every_s: float) -> bool:
        start_s = self.world.now_s
        while True:
            passed_s = self.world.now_s - start_s
            self._say(what, passed_s / seconds)
            if self.world.run_until(condition, min(SLICE_S, seconds - passed_s), every_s):
                return True
            if self.world.now_s - start_s >= seconds - 1e-9:
                return False


def _address(number: int) -> str:
    number += 1
    return f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}:7946"


def _say_nothing(what: str, part: float) -> None: ...
