"""Nodes that watch checks and each other, and what the phone's last word on each of them is."""

from collections import Counter

from cluster.protocol import engine_io as io
from node.admission import PostedRecord
from node.apps.alerts.checks.entries import StoredCheck
from node.apps.alerts.checks.messages import alarm_text, back_text
from node.apps.alerts.notify.reasons import Reason
from storage import MemoryStore
from tests.sim.lasting.promises import CheckPromises
from tests.sim.notify.cluster import NotifyCluster
from tests.sim.notify.host import NotifyHost
from validator.series import ENDED_TAG, name_of, rank_of, tags_in

WORDS = {"report-missing": "late", "command-failed": "failed", "node-down": "down", "node-unhealthy": "ill"}


class StoreWithDisk(MemoryStore):
    """While `trouble` is set, it refuses posts as a journal does that cannot write."""

    trouble = ""


class HouseHost(NotifyHost):
    store_type = StoreWithDisk
    watches_machines = True

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.monitor = self.alerts.monitor

    def resume(self, *, timer_first):
        super().resume(timer_first=timer_first)
        self.timers["monitor"].wake()


class NoPromises(CheckPromises):
    """Those of checks assume right clocks, and one machine for all definitions."""

    def stored(self, host, record, *, own):
        pass


class House(NotifyCluster):
    """A machine's name is its address. `names` replaces it in what the phone shows."""

    forwarding_type = HouseHost
    promises_type = NoPromises
    names = ("nas", "pi", "vps", "shed")

    def watch(self, host, name, schedule, failures=0, attributes=None):
        """Define a check with the texts that `dayfly expect` gives it."""
        text = alarm_text(name, schedule.within_ms)
        host.plans.report(name, StoredCheck(schedule, text, back_text(name), attributes or {}, failures))
        host.save()

    def report(self, host, name, failure=""):
        """Unlike `ping`, this may be refused, as by a node that knows no such check."""
        if status := host.status(name):
            host.plans.report(name, status.check, failure and f"{name} failed\n{failure}")

    def retract_check(self, host, name):
        host.plans.end_check(name)
        host.plans.cancel(name)
        host.save()

    def fill(self, host, ttl_s):
        """Post log lines until the store is full."""
        held, wall_ms = host.store.statistics(), host.wall_ms()
        ids = [f"logs/{wall_ms}-{n}" for n in range(held.records_max)]
        host.admission.submit_many(
            [PostedRecord("line", id, None, {"ttl": str(ttl_s)}) for id in ids], wall_ms
        )

    def forget(self, host, machine):
        host.feed(io.Forget(machine.address))

    def shown(self, text):
        for machine, name in zip(self.machines, self.names, strict=False):
            text = text.replace(machine.address, name)
        return text

    def phone(self, rule="phone"):
        return [self.shown(text) for text in self.receiver.texts(rule)]

    def last_words(self):
        """Return the last word on each name with the number of its message, and the needless messages."""
        words, seen, needless = {}, set(), Counter()
        troubled = set()
        for number, delivery in enumerate(self.receiver.got["phone"]):
            for record in sorted(delivery.records, key=lambda each: (rank_of(each)[0], each.time_stamp)):
                tags = tags_in(record.attributes)
                word = next((WORDS[tag] for tag in WORDS if tag in tags), "up")
                name = name_of(record)
                is_correction = record.digest not in self.world.posted
                if record.digest in seen:
                    needless["repeated records"] += 1
                elif is_correction and word == words.get(name, ("up",))[0]:
                    needless["needless corrections"] += 1
                elif word == "up" and name not in troubled:
                    needless["ends without trouble"] += 1
                if word != "up":
                    troubled.add(name)
                elif ENDED_TAG not in tags:  # After "no longer watched", it is news that a check reports.
                    troubled.discard(name)
                seen.add(record.digest)
                words[name] = word, number
        return words, needless

    def rate_limited(self):
        """Return the names whose next message only waits for the rate limit."""
        senders = [host.sender() for host in self.world.living() if "phone" in host.forwarder.senders]
        limited = [sender for sender in senders if sender.reason is Reason.RATE_LIMITED]
        return {item.change.name for sender in limited for item in sender.backlog if item.change}
