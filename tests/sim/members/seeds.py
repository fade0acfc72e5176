"""One random run for each seed: machines and links fail, old disks return, and a machine may stay off."""

from functools import partial
from random import Random

from tests.sim.members.house import House
from tests.sim.members.promises import GOODBYE, UNSEEN
from tests.sim.star import house_walls

FAULTS_S = 150.0
SKEWS_MS = (0, 300, 5_000, 20_000)
WAITS_S = (10, 10, 10, 10, 14, 0)
FAULTS = (
    "cut",
    "isolate",
    "freeze",
    "suspend",
    "kill",
    "power",
    "leave",
    "blackout",
    "restore",
    "diskless",
    "step",
)
# Many end just as a notice is due: after the wait, or after it and the 6 s until a silent link is closed.
DURATIONS_S = (0.5, 2.0, 5.0, 9.0, 10.0, 11.0, 15.0, 16.0, 20.0, 30.0, 45.0, 120.0)

# Every fourth seed has one of these: the number of machines, and those of each site. The first machine is
# always a server. In two stars the last is one too, and it may stay off.
STARS = (
    (3, [[1], [2]]),
    (4, [[1], [2]]),
    (4, [[1, 2], [3]]),
    (6, [[1], [2], [3], [4]]),
    (6, [[1], [2], [3], [4], [5]]),
)

# The longest pause between two dials, and time to compare.
RELINK_S = 45.0


class Run:
    """The first machine keeps its disk, so that a forget on it lasts."""

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"members {seed}")
        count, skew_ms = rng.choice((2, 3, 3, 3, 4)), rng.choice(SKEWS_MS)
        sites = []
        if seed % 4 == 3:
            count, sites = rng.choice(STARS)
        self.house = House(
            [rng.choice(WAITS_S) for _ in range(count)],
            [rng.randint(-skew_ms, skew_ms) for _ in range(count)],
            seed,
            rng.choice(((0.0005, 0.002), (0.005, 0.1))),
            watch,
            house_walls(*sites),
        )
        self.world = self.house.world
        self._backups = {box: [self.house.backup(box)] for box in self.house.boxes}
        self._retired, self._forgotten = [], []
        self._end_s = self.world.now_s + FAULTS_S
        self._skew_ms = skew_ms

    def run(self):
        """Raises `Violation`. Returns the totals."""
        house, rng = self.house, self.rng
        self._after(rng.uniform(0, 20), self._strike)
        if rng.random() < 0.6:
            self._after(rng.uniform(0, FAULTS_S), partial(self._retire, house.boxes[-1]))
        house.run(FAULTS_S)
        house.heal()
        if rng.random() < 0.3:
            for box in self._forgotten:
                box.diskless = False  # a node without a disk cannot enrol
            self._retired, self._forgotten = [], []
        for box in house.boxes:
            house.resume(box)
            self._start(box)
        waits_s = [box.down_after_s for box in self._retired if box not in self._forgotten]
        has_left = any(host.has_left and host.box in self._retired for host in self.world.hosts)
        house.run(RELINK_S + house.promises.skew_s + (GOODBYE if has_left else UNSEEN) * sum(waits_s))
        house.promises.check_end(self._forgotten)
        return self.world.totals

    def _after(self, seconds, action):
        if self.world.now_s + seconds < self._end_s:
            self.world.at(self.world.now_s + seconds, action)

    def _start(self, box):
        if not (box.host.alive or box in self._retired):
            self.house.start(box)

    def _retire(self, box):
        self._note(f"retire {box}")
        self._retired.append(box)
        if box.host.alive:
            self.house.resume(box)
            self.house.stop(box, how=self.rng.choice(("power", "power", "kill", "leave")))
        if self.rng.random() < 0.5:
            self._after(self.rng.uniform(0, 40), partial(self._forget, box))

    def _forget(self, box):
        """A forget counts once it is saved. It must know the machine's last entry, or a clock decides."""
        keeper, key = self.house.boxes[0], f"member/{box.disk.id}"
        host = keeper.host
        if host.alive and not host.paused and host.table.get(key) == box.host.table.get(key):
            self.house.forget(box, at=keeper)
            if box.name not in host.members():
                self._note(f"forget {box}")
                host.save()
                self._forgotten.append(box)
                return
        self._after(5, partial(self._forget, box))

    def _strike(self):
        rng, house = self.rng, self.house
        self._after(rng.expovariate(1 / 18), self._strike)
        if not (running := [host.box for host in self.world.living() if not host.paused]):
            return
        fault, box, seconds = rng.choice(FAULTS), rng.choice(running), rng.choice(DURATIONS_S)
        self._note(f"{fault} {box} for {seconds} s")
        self._backups[box].append(house.backup(box))
        if fault in ("cut", "isolate"):
            house.cut(box, *(rng.sample(house.boxes, 2) if fault == "cut" else []))
            self._after(seconds, house.heal)
        elif fault in ("freeze", "suspend"):
            house.pause(box, suspend=fault == "suspend")
            self._after(seconds, partial(house.resume, box, rng.random() < 0.5))
        elif fault == "step":
            house.set_clock(box, rng.randint(-self._skew_ms, self._skew_ms))
        elif fault == "blackout":
            house.stop(*running)
            for each in running:
                self._after(seconds + rng.uniform(0, 30), partial(self._start, each))
        else:
            house.stop(box, how={"restore": "power", "diskless": "leave"}.get(fault, fault))
            box.diskless = fault == "diskless" and box is not house.boxes[0] and not _has_reported(box)
            if fault == "restore" and box is not house.boxes[0]:
                box.disk = rng.choice(self._backups[box])
            self._after(seconds, partial(self._start, box))

    def _note(self, fault):
        self.world.note(f"fault: {fault}")
        self.world.totals[fault.split()[0]] += 1


def _has_reported(box):
    """The entry that asks for the answer to such a notice may be only on this disk."""
    return any(entry.value and not entry.key.startswith("member/") for entry in box.disk.entries)
