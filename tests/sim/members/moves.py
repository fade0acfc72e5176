"""One random run for each seed: machines exchange their addresses, or restart with a clock set back."""

import itertools
from dataclasses import replace
from random import Random

from cluster.protocol import engine_io as io
from tests.sim.members.fleet import Fleet
from tests.sim.members.promises import reached
from tests.sim.world import Violation

# From a change of the network until a path leads to every node.
LINKED_S = 15.0
STEP_S = 0.25
# For one node and one fault.
OWN_DIALS_MAX = 3


class PatientFleet(Fleet):
    """No fault here lasts as long as the wait, so any notice is a violation."""

    wait_s = 60


class MoveRun:
    """Even seeds have a small full mesh, and odd ones have partial views. Beacons pass."""

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"moves {seed}")
        count = rng.randint(9, 14) if seed % 2 else rng.choice((2, 2, 3, 4))
        self.fleet = PatientFleet(count, 8, seed, watch=watch)
        self.world = self.fleet.world
        self.world.multicast = True
        self._numbers = itertools.count()

    def run(self):
        self.fleet.run(35)
        for _ in range(4):
            fault = self.rng.choice((self._set_back, self._exchange_running, self._exchange_stopped))
            self.world.note(f"fault: {fault.__name__}")
            self.world.own_dials.clear()
            fault()
            if not self.world.run_until(self._is_connected, LINKED_S, every_s=STEP_S):
                raise Violation(f"apart: no path leads to some node after {fault.__name__}")
            self._judge_receipts()
            if max(self.world.own_dials.values(), default=0) > OWN_DIALS_MAX:
                raise Violation(f"a node keeps dialling itself: {self.world.own_dials}")
        self.fleet.settle()

    def _set_back(self):
        box = self.rng.choice(self.fleet.boxes)
        self._stop(box)
        box.machine = replace(box.machine, offset_ms=box.machine.offset_ms - self.rng.randint(5_000, 14_000))
        self.fleet.start(box)

    def _exchange_stopped(self):
        pair = self.rng.sample(self.fleet.boxes, 2)
        self._stop(*pair)
        _exchange_addresses(*pair)
        self.fleet.start(*pair)

    def _exchange_running(self):
        pair = self.rng.sample(self.fleet.boxes, 2)
        self.world.dark.update(box.machine.address for box in pair)
        self.fleet.run(self.rng.uniform(10, 25))  # All their links time out.
        _exchange_addresses(*pair)
        for box in pair:
            box.host.machine = box.machine
        self.world.addresses_changed()
        self.world.dark.clear()

    def _stop(self, *boxes):
        self.fleet.stop(*boxes, how=self.rng.choice(("leave", "kill", "power")))
        self.fleet.run(self.rng.uniform(0.5, 4))

    def _is_connected(self):
        first, *others = self.world.living()
        return len(reached(first, lambda near, far: far.alive and near.node_id in far.links)) == len(others)

    def _judge_receipts(self):
        """Ask for receipts with growing pauses. The last one must be complete."""
        living = self.world.living()
        for pause_s in (0, 0, 0, 0, 1, 1, 2, 4, 8, 16):
            self.fleet.run(pause_s)
            host = self.rng.choice(living)
            number = next(self._numbers)
            record = host.submit(f"posts/{number}", "text").record
            host.feed(io.WaitStarted(number, [record.digest], 2.0))
            self.fleet.run(STEP_S)
            (ok,), of = host.engine.confirmations.counts(number)
            host.feed(io.WaitEnded(number))
            if ok == of < len(living):
                raise Violation(f"false receipt: {host} says {ok} of {of}, but {len(living)} are connected")
        if of != len(living):
            raise Violation(f"{host} still waits for {of} nodes, but {len(living)} run")


def _exchange_addresses(one, other):
    """Each machine keeps its clock."""
    address = one.machine.address
    one.machine = replace(one.machine, address=other.machine.address)
    other.machine = replace(other.machine, address=address)
