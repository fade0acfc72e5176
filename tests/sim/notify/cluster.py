"""A cluster with rules, and the receiver that they name."""

from dataclasses import replace
from functools import partial

from node.admission import PostedRecord, PostResult
from node.apps.alerts.notify.driver import FINISH_S
from node.apps.alerts.notify.rule import RULE, Rule
from tests.sim.lasting.cluster import CheckCluster
from tests.sim.notify.host import NotifyHost
from tests.sim.notify.receiver import Receiver

NTFY, WEBHOOK = "ntfy+https://ntfy.example/topic", "https://hook.example/"


class NotifyCluster(CheckCluster):
    """It starts with the rule `phone`, unless `url` is None.

    `laptops` and the keys of `limits` are numbers of machines.
    """

    forwarding_type = NotifyHost

    def __init__(self, offsets_ms=(0, 0, 0), url=NTFY, laptops=(), limits=None, **options):
        self.receiver, self.posts = Receiver(), []
        self._laptops, self._limits = laptops, limits or {}
        super().__init__(offsets_ms, **options)
        if url:
            self.add_rule("phone", url)

    def _new_machine(self, n, offset_ms):
        machine = super()._new_machine(n, offset_ms)
        return replace(machine, limits=self._limits.get(n, machine.limits))

    def start(self, machine):
        laptops = [self.machines[n] for n in self._laptops]
        self.host_type = partial(self.forwarding_type, self.receiver, laptops, self._registries)
        return super().start(machine)

    def add_rule(self, name, url=NTFY, **fields):
        """It is made on the slowest clock, since it takes no record that is stamped earlier."""
        host = min(self.world.living(), key=lambda each: each.wall_ms())
        rule = Rule(name, url, host.wall_ms(), **fields)
        host.write([host.engine.registry_table.edit(f"{RULE}/{name}", rule, host.wall_ms())])
        self.run(1)
        assert self.world.run_until(lambda: self.is_lined_up(name), 70, every_s=0.5)
        self.run(1.5)

    def is_lined_up(self, name="phone"):
        living = self.world.living()
        return all(len(host.view(name).nodes) == len(living) for host in living)

    def in_line(self, name="phone"):
        """Return the hosts, with the sender first."""
        (nodes,) = {tuple(host.view(name).nodes) for host in self.world.living()}
        return [self.world.host_at(address) for address, _ in nodes]

    def post(self, host, text=None, topic="alerts", **attributes):
        posted = PostedRecord(
            text or f"alert {len(self.posts)}", f"{topic}/{len(self.posts)}", None, attributes
        )
        (done,) = host.admission.submit_many([posted], host.wall_ms())
        assert done.result is PostResult.STORED, done
        self.posts.append(done.record)
        return done.record

    def wait_for(self, record, seconds, rule="phone"):
        got = self.receiver.records
        assert self.world.run_until(lambda: record in got(rule), seconds, 0.05), f"late or lost: {record.raw}"

    def finish(self, host, end_s=None):
        """Stop the node as a signal does. That takes up to `FINISH_S`."""
        host.forwarder.is_stopping = True
        end_s = end_s or self.world.now_s + FINISH_S
        if self.world.now_s < end_s and host.forwarder.is_busy:
            self.world.at(self.world.now_s + 0.02, partial(host.do, partial(self.finish, host, end_s)))
        else:
            self.stop(host, "leave")
