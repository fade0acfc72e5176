"""A house with checks, in which one machine can trail the others."""

import base64
from functools import partial
from itertools import count, product

from cluster.engine.contacts import WAKING_S
from node.admission import PostedRecord
from tests.sim.bottleneck import Bottleneck
from tests.sim.lasting.cluster import every
from tests.sim.notify.house import House, NoPromises
from tests.sim.star import house_walls
from validator.series import name_of, tags_in

TEXT_BYTES = 600

# The time between two reports of a check. It is longer than any backlog in these runs.
WITHIN_S = 150


class Alarms(NoPromises):
    """`raised` has the check, the host and the time of each alarm that any node has made."""

    def __init__(self, world):
        super().__init__(world)
        self.raised = []

    def stored(self, host, record, *, own):
        if own and (record.raw == "missing" or "report-missing" in tags_in(record.attributes)):
            self.raised.append((name_of(record), host, self.world.now_s))


class Trailing(House):
    """The machines `hub`, `nas` and `pi`. The hub sends to the phone. All links are older than `WAKING_S`.

    `thin` is the rate in kbit/s, the round trip and the queue of a link that `pi` is behind. With `is_star`,
    `pi` reaches only the hub. With `has_till`, a fourth machine reaches only `pi`.
    """

    promises_type = Alarms
    names = ("hub", "nas", "pi", "till")

    def __init__(self, thin=None, *, is_star=False, has_till=False, offsets_ms=(0, 0, 0, 0), **options):
        self._thin, self._numbers, self._checks = thin, count(), {}
        walls = house_walls([1], [2]) if is_star else set()
        walls |= house_walls([0, 1], [3])
        super().__init__(offsets_ms[: 3 + has_till], ttl_s=86_400, walls=walls, **options)
        self.run(WAKING_S)

    def start(self, machine):
        if self._thin and not self.world.bottlenecks:
            up, down = (Bottleneck(*self._thin, self.world.rng) for _ in range(2))
            for near, far in product(self.machines[:2], self.machines[2:]):
                self.world.bottlenecks[far.address, near.address] = up
                self.world.bottlenecks[near.address, far.address] = down
        return super().start(machine)

    def __getitem__(self, name):
        return self.world.host_at(self.machines[self.names.index(name)].address)

    def burst(self, host, records, **attributes):
        """Post log lines that hardly compress, and that no destination takes."""
        texts = (base64.b64encode(self.world.rng.randbytes(TEXT_BYTES * 3 // 4)) for _ in range(records))
        posts = [PostedRecord(raw.decode(), f"logs/{next(self._numbers)}", None, attributes) for raw in texts]
        host.admission.submit_many(posts, host.wall_ms())

    def flood(self, seconds):
        """Let `hub` and `pi` each post 50 ordinary records a second, about twice what a thin link carries."""
        for second, name in product(range(seconds), ("hub", "pi")):
            self.world.at(self.world.now_s + second, partial(self.burst, self[name], 50))

    def begin_check(self, name, kind="ping"):
        """Define a check on the hub, and return the time at which it is due.

        It takes a "ping" or a "value". With "plan" it has no definition, so the registry does not carry its
        reports, and only records do.
        """
        if kind == "plan":
            self.expect(self["hub"], name, WITHIN_S)
        else:
            self.watch(self["hub"], name, every(WITHIN_S, values=kind == "value"))
        self._checks[name] = kind, self["hub"].status(name).report.planned
        return self.world.now_s + WITHIN_S

    def take_report(self, machine, name):
        host, (kind, _) = self[machine], self._checks[name]
        self.world.note(f"{host} takes a report of {name}")
        if kind == "plan":
            self.expect(host, name, WITHIN_S)
        elif kind == "value":
            self.set(host, name)
        else:
            self.report(host, name)

    def run_to(self, at_s):
        self.run(max(at_s - self.world.now_s, 0))

    def has_report(self, machine, name):
        """Return whether the machine knows of a report after the definition."""
        _, defined_ms = self._checks[name]
        return self[machine].status(name).report.planned > defined_ms

    def alarms(self, name):
        """Return the hosts that have raised an alarm about this check."""
        return [host for check, host, _ in self.promises.raised if check == name]

    def rung_s(self, name, seconds):
        """Run until the phone has heard that the check is late, and return when it did."""

        def times_s():
            got = self.receiver.got["phone"]
            return [each.at_s for each in got if f"{name} has not reported" in each.message.text]

        assert self.world.run_until(times_s, seconds, every_s=1), f"the phone has not heard of {name}"
        return times_s()[0]
