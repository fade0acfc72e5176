"""Clusters of any size, above and below `--mesh-max`, and one random run of them for each seed.

`Promises` follows every path between all nodes, which is too slow here. These runs have only faults whose
outcome is certain, so each notice is checked against a list of those that are owed.
"""

from random import Random

from tests.sim.members.host import MemberHost
from tests.sim.members.house import House
from tests.sim.members.promises import is_down
from tests.sim.world import Violation, World
from validator.series import name_of

WAIT_S = 10
# A silent link ends within 9 s, a suspicion within 3 s more, and two steps may fall to the other observers.
TOLD_S = WAIT_S + 15
# A node whose peers have all died with it is found later: at worst when its fact expires.
TOLD_S_MAX = WAIT_S + 70
# The longest pause between two dials, and time to compare.
BACK_S_MAX = 45


class Owed:
    """The notices that must come, as (name, is down). Any other is a violation."""

    def __init__(self, world):
        self.world = world
        self.open = set()
        self.notices = {}  # by digest, in the order of their making
        self.offsets_ms = []
        self.fault_s = 0.0

    def look(self):
        pass

    def stored(self, host, record):
        if record.digest in self.notices or not record.id.startswith("nodes/"):
            return
        owed = name_of(record).removeprefix("nodes/"), is_down(record)
        if owed not in self.open:
            raise Violation(f"noise: {host} says '{record.raw}' at {self.world.now_s:.1f} s")
        self.open.remove(owed)
        self.notices[record.digest] = record
        self.world.totals["down" if is_down(record) else "back"] += 1


class Fleet(House):
    """Watched machines, started one after the other."""

    wait_s = WAIT_S

    def __init__(self, count, mesh_max=64, seed=1, delay_s=(0.001, 0.01), watch=None):
        self.world = World(seed, delay_s, multicast=False, watch=watch)
        self.world.mesh = mesh_max, mesh_max * 3 // 4
        self.boxes = []
        self.promises = Owed(self.world)
        self.grow(count)

    def grow(self, count, skew_ms=0):
        for _ in range(count):
            self.add(f"m{len(self.boxes)}", self.wait_s, self.world.rng.randint(-skew_ms, skew_ms))
            self.run(0.1)
        self.settle()

    def start(self, *boxes):
        """A new machine knows one that runs. One that has run before knows a few more, running or not."""
        for box in boxes:
            self.world.dark.discard(box.machine.address)
            known = self.running()[:1]
            if box.host is not None:
                known += self.world.rng.sample(self.boxes, min(3, len(self.boxes)))
            saved = tuple(other.machine.address for other in known if other is not box)
            MemberHost(self.world, box, self.promises, saved)

    def running(self):
        return [host.box for host in self.world.living()]

    def run(self, seconds):
        self.world.run(seconds)

    def said(self):
        return [record.raw for record in self.promises.notices.values()]

    def settle(self):
        """Run until each node knows exactly which members run, and has seen those."""
        if not self.world.run_until(lambda: not self._errors(), 120, every_s=1.0):
            raise Violation(f"unsettled: {self._errors()[0]}")

    def _errors(self):
        running = {box.name for box in self.running()}
        for host in self.world.living():
            others = host.machines.others()
            present = {m.value.name for m in others if m.is_present} | {host.box.name}
            if present != running or not host.engine.ready:
                return [f"{host.box} is wrong about {sorted(present ^ running)}"]
            if any(m.is_present and m.known is None for m in others):
                return [f"{host.box} has yet to hear of a member"]
        return []

    def die(self, *boxes, how="power"):
        """Stop machines, and return the time until the last of them is reported."""
        self.promises.open |= {(box.name, True) for box in boxes}
        self.stop(*boxes, how=how)
        return self._until_told(TOLD_S_MAX + max(self.promises.offsets_ms) / 500)

    def revive(self, *boxes):
        self.promises.open |= {(box.name, False) for box in boxes}
        self.start(*boxes)
        return self._until_told(BACK_S_MAX)

    def _until_told(self, seconds):
        start_s = self.world.now_s
        if not self.world.run_until(lambda: not self.promises.open, seconds):
            raise Violation(f"silent: nobody has said {sorted(self.promises.open)}")
        return self.world.now_s - start_s

    def tiers(self):
        return {"partial" if host.engine.hyparview.partial else "mesh" for host in self.world.living()}

    def is_mesh(self):
        return self.tiers() == {"mesh"}

    def check_end(self):
        """Check that nothing more is said, and that all nodes agree."""
        self.run(TOLD_S)
        self.settle()
        living = self.world.living()
        if len({frozenset(host.table) for host in living}) > 1:
            raise Violation("the registries differ")
        if any(len(host.notices()) != len(self.promises.notices) for host in living):
            raise Violation("a node lacks a notice")
        down = {box.disk.id for box in self.boxes if not box.host.alive}
        if set(living[0].table.of_kind("notice")) != down:
            raise Violation("the registry is wrong about who is down")

    # --- faults that must cause no notice -------------------------------------------------------------------

    def restart_in_turn(self, boxes, how):
        for box in boxes:
            self.stop(box, how=how)
            self.run(20 if how == "leave" else 4)
            self.start(box)
            self.run(2)

    def stall(self, box, times):
        """Each stall is long enough to end all links."""
        for _ in range(times):
            self.pause(box)
            self.run(12)
            self.resume(box, self.world.rng.random() < 0.5)
            self.run(3)

    def break_link(self, box, seconds):
        """Cut the link to a neighbour on the ring, which both will try to restore."""
        ids = sorted(host.node_id for host in self.world.living())
        after = ids[(ids.index(box.host.node_id) + 1) % len(ids)]
        self.cut(box, next(other for other in self.running() if other.host.node_id == after))
        self.run(seconds)
        self.heal()


class FleetRun:
    """Every 50th seed has the default `--mesh-max` and up to 100 nodes. The others are small and quick."""

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"fleet {seed}")
        self.mesh_max = 64 if seed % 50 == 49 else rng.choice((4, 4, 6, 6, 8))
        self.count = rng.choice((70, 100)) if self.mesh_max == 64 else self.mesh_max + rng.randint(1, 9)
        self.skew_ms = rng.choice((0, 300, 5_000))
        delay_s = rng.choice(((0.0005, 0.002), (0.005, 0.1)))
        self.fleet = Fleet(rng.randint(3, self.mesh_max), self.mesh_max, seed, delay_s, watch)

    def run(self):
        """Grow beyond `--mesh-max`, lose machines, and get some back. Return the totals."""
        fleet, rng = self.fleet, self.rng
        fleet.grow(self.count - len(fleet.boxes), self.skew_ms)
        self._disturb()
        # Half of the runs shrink so far that the full mesh returns.
        left = rng.randint(2, max(self.mesh_max * 3 // 4 - 1, 2))
        if rng.random() < 0.5:
            left = rng.randint(self.count // 2, self.count - 1)
        dead = rng.sample(fleet.boxes, self.count - left)
        first = rng.randint(1, len(dead))
        for group in filter(None, (dead[:first], dead[first:])):
            seconds = fleet.die(*group, how=rng.choice(("power", "power", "kill")))
            fleet.world.totals["late" if seconds > TOLD_S + self.skew_ms / 500 else "prompt"] += 1
            fleet.run(rng.uniform(0, 10))
        if left < self.mesh_max * 3 // 4 and not fleet.world.run_until(fleet.is_mesh, 90, every_s=1.0):
            raise Violation("the full mesh does not return")
        self._disturb()
        fleet.revive(*rng.sample(dead, rng.randint(len(dead) // 2, len(dead))))
        self._disturb()
        fleet.check_end()
        return fleet.world.totals

    def _disturb(self):
        fleet, rng = self.fleet, self.rng
        fleet.settle()
        fleet.world.totals["+".join(sorted(fleet.tiers()))] += 1
        running = fleet.running()
        if len(running) < 3:  # Of two nodes, neither can tell a bad link from a death.
            return
        fault = rng.choice(("restarts", "stalls", "link"))
        fleet.world.note(f"fault: {fault}")
        fleet.world.totals[fault] += 1
        if fault == "restarts":
            fleet.restart_in_turn(rng.sample(running, 3), rng.choice(("leave", "kill", "power")))
        elif fault == "stalls":
            fleet.stall(rng.choice(running), 3)
        else:
            fleet.break_link(rng.choice(running), 35)
        fleet.settle()
