"""Machines and faults for stories and seeds. Every step runs under `Promises`."""

from dataclasses import replace

from cluster.protocol import engine_io as io
from tests.sim import checks
from tests.sim.members.host import Box, Disk, MemberHost
from tests.sim.members.promises import Promises
from tests.sim.world import Machine, World

NAMES = ("nas", "pi", "desk", "shed", "barn", "loft")
DAY_S = 86_400


class House:
    """One machine for each `--down-after`; with 0 it is not watched. `walls`: see `World`."""

    def __init__(
        self, waits_s=(10, 10, 10), offsets_ms=(0,) * 6, seed=1, delay_s=(0.001, 0.01), watch=None, walls=()
    ):
        self.world = World(seed, delay_s, watch=watch)
        self.world.walls = set(walls)
        self.boxes = []
        self.promises = Promises(self.world, self.boxes)
        for name, wait_s, offset_ms in zip(NAMES, waits_s, offsets_ms, strict=False):
            self.add(name, wait_s, offset_ms)
        assert self.world.run_until(lambda: not checks.unlinked(self.world), 60, every_s=0.5)
        self.run(5)

    def add(self, name, wait_s=10, offset_ms=0, disk=None, **settings):
        machine = Machine(f"10.0.0.{len(self.boxes) + 1}:7946", offset_ms)
        self.boxes.append(
            box := Box(machine, name, wait_s, disk or Disk(self.world.rng.randbytes(8).hex()), **settings)
        )
        self.promises.offsets_ms.append(offset_ms)
        self.start(box)
        return box

    def run(self, seconds):
        self.world.run_until(self.promises.check_punctual, seconds, every_s=1.0)

    def said(self):
        """Return the texts of all notices that any node has stored, in the order of their making."""
        return [notice.record.raw for notice in self.promises.notices.values()]

    def forget(self, box, at):
        at.host.feed(io.Forget(box.name))

    def backup(self, box):
        return replace(box.disk, records=tuple(box.host.journal()))

    # --- faults -------------------------------------------------------------------------------------------

    def start(self, *boxes):
        for box in boxes:
            self._fault()
            self.world.dark.discard(box.machine.address)
            saved = tuple(other.machine.address for other in self.boxes if other is not box)
            MemberHost(self.world, box, self.promises, saved)

    def stop(self, *boxes, how="power"):
        """`how` is "kill", "power" or "leave"."""
        for box in boxes:
            self._fault()
            box.host.leave() if how == "leave" else box.host.crash(power=how == "kill")

    def pause(self, box, suspend=False):
        self._fault()
        box.host.suspend() if suspend else box.host.pause()

    def resume(self, box, timer_first=True):
        self._fault()
        box.host.resume(timer_first=timer_first)

    def cut(self, box, *others):
        """Without `others`, from all machines."""
        self._fault()
        for other in others or self.boxes:
            ends = box.machine.address, other.machine.address
            self.world.cut |= {ends, ends[::-1]}

    def heal(self):
        self._fault()
        self.world.cut.clear()

    def set_clock(self, box, offset_ms):
        """A node takes a jump of its clock for a pause."""
        self._fault()
        self.world.steps_ms[box.machine.address] = offset_ms - box.machine.offset_ms
        self.promises.offsets_ms.append(offset_ms)
        box.host.running_s = self.world.now_s

    def skip(self, seconds):
        """Move all clocks forward, as if that time had passed. Use it while no node runs."""
        self.world.steps_ms.update({box.machine.address: seconds * 1000 for box in self.boxes})

    def _fault(self):
        self.promises.look()
        self.promises.fault_s = self.world.now_s
