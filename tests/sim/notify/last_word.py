"""One random run for each seed: after each round of faults, the phone's last word must be the truth.

The truth is the state that `dayfly status` shows: that of each check, and whether each machine runs.
"""

from functools import partial
from random import Random

import pytest

from node.apps.alerts.checks.messages import back_text
from node.apps.alerts.plans.firing import is_awake
from node.delivery.failure import Failure
from tests.sim import checks
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.cluster import NTFY, WEBHOOK
from tests.sim.notify.house import House
from tests.sim.star import house_walls
from tests.sim.world import Violation
from validator.series import name_of

STEPS = 10
STEP_S = 5
PROMISED_S = 120
# The notice about a machine that nobody saw go is due after ten times its wait.
NOTICE_DUE_S = 100
# A quiet period ends early when all has agreed for so long.
STEADY_S = 25

TTL_S = 300
OUTAGES_S = (5, 200, 400, DAY_S, 7 * DAY_S)
CLOCK_ERRORS_S = (50, 600, 2 * 3_600, 30 * DAY_S)
SCHEDULES = {"jobs/poll": every(22), "jobs/daily": every(DAY_S + 3_600), "weekly": every(8 * DAY_S)}
ACTIONS = {
    "wait": 8,
    "succeed": 4,
    "fail": 3,
    "poll": 1,
    "pause": 1.5,
    "resume": 1,
    "retract": 1,
    "define": 2,
}
FAULTS = ("cut", "line", "power", "kill", "old disk", "clock", "away", "503", "answers", "blackout", "forget")


class LastWordRun:
    faults_per_step = 0.3
    faults = FAULTS
    rounds = 3
    sizes = (1, 2, 3, 3)
    schedules = SCHEDULES

    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"last word {seed}")
        skew_ms = rng.choice((0, 300, 5_000, 20_000))
        offsets_ms = [rng.randint(-skew_ms, skew_ms) for _ in range(rng.choice(self.sizes))]
        self._url = rng.choice((NTFY, WEBHOOK))
        self.house = self._new_house(offsets_ms, self._url, seed=seed, ttl_s=TTL_S, watch=watch)
        self.world, self.receiver = self.house.world, self.house.receiver
        self._failures = (0, 0, 1, 2)[seed % 4]
        self._is_polling = True
        self._retracted = set()
        self._ends = []  # of the faults that last
        self._backups = {host.machine: [(self.house.backup(host), 0)] for host in self.house.first}
        self._knowers = []  # for each message, the machines that can know of it
        self._erased = set()  # the nodes whose disks were replaced. A request of theirs may still arrive.
        self._unshared = set()  # the numbers of doubtful messages, until the nodes have linked
        self._never_shared = set()  # those that were still unshared when all records expired
        self._died_apart = set()  # the nodes whose power was cut in a partition, for longer than the TTL
        self._skipped_ms = 0  # by how much blackouts have moved all clocks
        self.receiver.on_accept = self._note_message
        for name, schedule in self.schedules.items():
            self.house.watch(self.house.first[0], name, schedule, self._failures)

    def _new_house(self, offsets_ms, url, **options):
        return House(offsets_ms, url, **options)

    def run(self):
        """Raises `Violation`. Returns the totals."""
        self._poll()
        for _ in range(self.rounds):
            for _ in range(STEPS):
                self._act()
                self.house.run(self.rng.choice((0.02, 0.1, 1)))
                if self.rng.random() < self.faults_per_step:
                    self._strike()
                self.house.run(STEP_S)
            self._mend()
            self._wait_for_agreement()
        _, needless = self.house.last_words()
        self.world.totals.update(needless, messages=len(self.receiver.got["phone"]))
        return self.world.totals

    # --- people and jobs ----------------------------------------------------------------------------------

    def _answering(self):
        return [host for host in self.world.living() if not host.paused]

    def _poll(self):
        self.world.at(self.world.now_s + 10, self._poll)
        if self._is_polling and self._answering():
            self.house.report(self.rng.choice(self._answering()), "jobs/poll")

    def _act(self):
        rng, house = self.rng, self.house
        if not self._answering():
            return
        host, name = rng.choice(self._answering()), rng.choice(list(self.schedules))
        (action,) = rng.choices(list(ACTIONS), list(ACTIONS.values()))
        self.world.note(f"client: {action} {name} at {host}")
        if action in ("succeed", "fail"):
            house.report(host, name, "exit 1" if action == "fail" else "")
        elif action == "poll":
            self._is_polling = not self._is_polling
        elif action == "pause":
            house.hold(host, rng.choice((name, "jobs/", "nodes/")), rng.choice((12, 40, 2 * DAY_S)))
        elif action == "resume":
            house.release(host, rng.choice((name, "jobs/", "nodes/")))
        elif action == "retract":
            house.retract_check(host, name)
            self._retracted.add(name)
        elif action == "define":
            house.watch(host, name, self.schedules[name], self._failures)

    # --- faults -------------------------------------------------------------------------------------------

    def _strike(self):
        rng, house = self.rng, self.house
        if self._ends and rng.random() < 0.3:
            self._ends.pop(rng.randrange(len(self._ends)))()
        if not self._answering():
            return
        host, fault = rng.choice(self._answering()), rng.choice(self.faults)
        self.world.note(f"fault: {fault} {host}")
        self.world.totals[fault] += 1
        self._backups[host.machine].append((house.backup(host), len(self._knowers)))
        self._cause(fault, host)

    def _cause(self, fault, host):
        rng, house, receiver = self.rng, self.house, self.receiver
        if fault in ("cut", "line"):
            house.cut(host)
            if fault == "line":
                receiver.unreachable |= set(house.machines) - {host.machine}
            self._ends.append(self._heal)
        elif fault in ("power", "kill", "old disk"):
            house.stop(host, "kill" if fault == "kill" else "power")
            if fault == "old disk":
                self._restore(host.machine)
                self._erased.add(host)
            self._ends.append(partial(self._start, host.machine))
        elif fault == "clock":
            error_ms = rng.choice((-1000, 1000)) * rng.choice(CLOCK_ERRORS_S)
            self._move_clock(host.machine, error_ms)
            self._ends.append(partial(self._move_clock, host.machine, -error_ms))
        elif fault == "blackout":
            self._blackout(rng.choice(OUTAGES_S))
        elif fault == "forget":
            house.forget(host, rng.choice(house.machines))
        else:
            self._fail_service(fault)

    def _fail_service(self, fault):
        receiver = self.receiver
        if fault == "503":
            receiver.refusals["phone"] = Failure("503", unreachable=True, status=503)
            self._ends.append(receiver.refusals.clear)
        else:
            flag = "is_unreachable" if fault == "away" else "loses_answers"
            setattr(receiver, flag, True)
            self._ends.append(partial(setattr, receiver, flag, False))

    def _heal(self):
        self.house.heal()
        self.receiver.unreachable.clear()

    def _start(self, machine):
        if self.world.host_at(machine.address) is None:
            self.house.start(machine)

    def _restore(self, machine):
        backup, messages = self.rng.choice(self._backups[machine])
        self.house.restore(machine, backup)
        for knowers in self._knowers[max(messages - 1, 0) :]:
            knowers.discard(machine)

    def _move_clock(self, machine, by_ms):
        self.world.steps_ms[machine.address] += by_ms

    def _blackout(self, seconds):
        hosts = self.world.living()
        for host in hosts:
            self.house.stop(host, "power")
        self.house.skip(seconds)
        self._skipped_ms += seconds * 1000
        if seconds > TTL_S:
            self._never_shared |= self._unshared
            if self._heal in self._ends:
                self._died_apart.update(hosts)
        for host in hosts:
            self.house.start(host.machine)

    def _mend(self):
        """End all faults, sometimes after all records have expired. Some machines may stay off."""
        rng = self.rng
        if self._ends and rng.random() < 0.3:
            self.world.note("fault: all lasts")
            self._blackout(rng.choice(OUTAGES_S[2:]))
            self.house.run(rng.choice((10, 70)))
        stays_off = rng.random() < 0.4
        for end in self._ends:
            if not (stays_off and getattr(end, "func", None) == self._start):
                end()
        self._ends = []
        for machine in self.house.machines:
            if not self.world.living() or not stays_off:
                self._start(machine)

    # --- the promise --------------------------------------------------------------------------------------

    def _note_message(self, host):
        links = [link.peer_end.host for link in host.links.values() if link.peer_end]
        linked = {
            each.machine for each in links if each.alive and self.world.passes(host.address, each.address)
        }
        is_apart = not linked.issuperset(each.machine for each in self._neighbours(host))
        if is_apart and (self._has_wrong_clock() or self.receiver.loses_answers or self._is_misordered(host)):
            self._unshared.add(len(self._knowers))
        if host in self._died_apart:
            self._never_shared.add(len(self._knowers))
        self._knowers.append(linked if host in self._erased else {host.machine, *linked})

    def _is_misordered(self, host):
        """Return whether the clocks put the newest message before an earlier one about the same name."""
        *earlier, newest = self.receiver.got["phone"]
        names = {name_of(record) for record in newest.records}
        return any(
            (each.host.wall_ms() - host.wall_ms()) / 1000 > newest.at_s - each.at_s
            for each in earlier
            if not names.isdisjoint(map(name_of, each.records))
        )

    def _has_wrong_clock(self):
        return any(step_ms != self._skipped_ms for step_ms in self.world.steps_ms.values())

    def _neighbours(self, host):
        """Return the running nodes that this one should be linked with."""
        others = [each for each in self.world.living() if each is not host]
        return [each for each in others if frozenset((host.address, each.address)) not in self.world.walls]

    def _fail(self, name, word, state):
        words, _ = self.house.last_words()
        if name in words and words[name][1] in self._never_shared:
            pytest.xfail("a partition outlasted the TTL: docs/reference/destinations.md, The last message")
        raise Violation(f"wrong last word: {name} is {state}, but the phone says {word}")

    def _wait_for_agreement(self):
        world = self.world
        assert world.run_until(lambda: not checks.unlinked(world), 200, every_s=1.0), "no links"
        world.note("quiet")
        self._unshared.clear()
        wrong_since_s, steady_s = {}, world.now_s + STEADY_S
        while world.now_s < steady_s:
            self.house.run(2)
            wrong = self._disagreements()
            wrong_since_s = {key: wrong_since_s.get(key, world.now_s) for key in wrong}
            for (name, word, state), since_s in wrong_since_s.items():
                steady_s = world.now_s + STEADY_S
                if world.now_s > since_s + PROMISED_S + (NOTICE_DUE_S if state == "down" else 0):
                    self._fail(name, word, state)
        world.totals["quiet periods"] += 1
        running = {host.machine for host in world.living()}
        for knowers in self._knowers:
            if knowers & running:
                knowers |= running

    def _disagreements(self):
        """Return the name, the phone's word and the state of all that is wrong."""
        words, _ = self.house.last_words()
        running = {host.machine for host in self.world.living()}
        limited = self._excused()
        wrong = set()
        for host in self.world.living():
            for name, state in self._states(host, words).items():
                word, number = words.get(name, ("up", None))
                if word == state or name in limited:
                    continue
                if state != "up" and host.checks.pauses.until(name, host.wall_ms()):
                    continue
                if number is not None and not self._knowers[number] & running:
                    continue  # Only a machine that is off, or a lost disk, knows of that message.
                wrong.add((name, word, state))
        return wrong

    def _excused(self):
        """Return the names whose next message may take longer."""
        return self.house.rate_limited()

    def _states(self, host, words):
        states = {
            name: (host.status(name) and host.status(name).open_alert) or "up" for name in self.schedules
        }
        members = {
            machine.value.name for machine in host.engine.machines.others() if machine.value.down_after_ms
        }
        for machine in self.house.machines:
            is_down = machine.address in members and self.world.host_at(machine.address) is None
            states[f"nodes/{machine.address}"] = "down" if is_down else "up"
        own = f"nodes/{host.address}"
        if self.world.living() == [host] and own in words and words[own][0] == "down":
            last = self.receiver.got["phone"][words[own][1]].records
            if any("has lost contact" in record.raw for record in last):  # That stands for all the others.
                return {name: states[name] for name in self.schedules}
        return states


class StarLastWordRun(LastWordRun):
    """The first machine is a server, and the others reach only that."""

    sizes = (3, 3, 5)

    def _new_house(self, offsets_ms, url, **options):
        sites = [[number] for number in range(1, len(offsets_ms))]
        return House(offsets_ms, url, walls=house_walls(*sites), **options)

    def _mend(self):
        super()._mend()
        self._start(self.house.machines[0])  # The promise is about nodes that are linked.


class LateDestinationRun(LastWordRun):
    """The phone is added at a random step, or as soon after it as all nodes are linked and have right clocks.

    Trouble that is open and not paused at that moment needs no message for as long as it lasts.
    """

    def __init__(self, seed, watch=None):
        super().__init__(seed, watch)
        self._steps_before_add = self.rng.randrange((self.rounds - 1) * STEPS)
        self._open_at_add = None  # the states by name, once the phone is added

    def _new_house(self, offsets_ms, url, **options):
        return House(offsets_ms, None, **options)

    def _act(self):
        self._steps_before_add -= 1
        if self._is_add_due() and self._is_settled():
            self._add()
        super()._act()

    def _wait_for_agreement(self):
        if self._is_add_due():
            assert self.world.run_until(self._is_settled, 200, every_s=1.0), "no links"
            self._add()
        super()._wait_for_agreement()

    def _is_add_due(self):
        return self._open_at_add is None and self._steps_before_add < 0

    def _is_settled(self):
        hosts = self.world.living()
        if not hosts or self._heal in self._ends or checks.unlinked(self.world) or self._has_wrong_clock():
            return False
        # A node that has just started still waits for a machine that is off.
        return all(is_awake(host.engine.contacts(host.now()), host.now()) for host in hosts)

    def _add(self):
        host = self.world.living()[0]
        self.world.note("client: add the phone")
        self._open_at_add = {
            name: state
            for name, state in self._states(host, {}).items()
            if not host.checks.pauses.until(name, host.wall_ms())
        }
        self.house.add_rule("phone", self._url)

    def _disagreements(self):
        hosts = [host for host in self.world.living() if "phone" in host.forwarder.senders]
        if not hosts:  # It is not added yet, or only lost disks and stopped machines know of it.
            return set()
        self._open_at_add = dict(self._open_at_add.items() & self._states(hosts[0], {}).items())
        words, _ = self.house.last_words()
        return {
            each for each in super()._disagreements() if each[0] in words or each[0] not in self._open_at_add
        }


class CalmLastWordRun(LastWordRun):
    """Without faults no message is needless, and the only correction is the end of a retracted check."""

    faults_per_step = 0.0

    def run(self):
        totals = super().run()
        for host in self.house.first:
            host.require_no_trouble()
        corrections = [record for record in self.receiver.records() if record.digest not in self.world.posted]
        # A check that is defined anew before its end is sent is up, and the correction says so.
        ends = {back_text(name) for name in self._retracted}
        unexpected = [
            record.raw
            for record in corrections
            if "no longer watched" not in record.raw and record.raw not in ends
        ]
        _, needless = self.house.last_words()
        if self._url == WEBHOOK:  # It gets every recovery, also if no alarm was raised.
            del needless["ends without trouble"]
        if unexpected or needless:
            raise Violation(f"needless: {unexpected} and {dict(needless)} in {self.house.phone()}")
        return totals
