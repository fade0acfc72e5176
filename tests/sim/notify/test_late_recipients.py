"""A recipient with a temporary error gets every message later, in order, and the others do not notice."""

from collections import defaultdict
from functools import partial
from itertools import pairwise

import pytest

from node.delivery.failure import Failure, Recipients
from tests.sim.lasting.cluster import DAY_S, every
from tests.sim.notify.house import House

TWO_HOURS_MS = 2 * 3_600_000


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)


class Family:
    """The service of a URL with three recipients. A request takes `late_s` if one of them is `late`."""

    def __init__(self, house, late=(), late_s=0.1):
        self.late, self.dead, self.late_s = set(late), set(), late_s
        self.got, self.tries = defaultdict(list), defaultdict(list)
        self.pause_s = 0
        house.receiver.request = self.request

    def request(self, host, rule, job, done):
        world = host.world
        tried = frozenset({"ann", "bob", "cat"} - job.message.skipped)
        result = Recipients(tried - self.late - self.dead, tried & self.late, tried & self.dead)
        for name in tried:
            self.tries[name].append(world.now_s)
        for name in result.served:
            self.got[name].append(job.message.text.partition("\n")[0].partition(" (")[0])
        failure = None
        if result.served != tried:
            status = 550 if result.refused else 451
            failure = Failure(
                str(status),
                pause_s=self.pause_s,
                status=status,
                partial=bool(result.served),
                recipients=result,
            )
        after_s = self.late_s if result.late else 0.1
        world.at(world.now_s + after_s, partial(host.do, partial(done, failure)))


def test_an_alarm_and_its_recovery_arrive_in_order_and_a_retry_that_hangs_delays_nobody():
    house = House((0, 0))
    nas, pi = house.first
    family = Family(house, ["bob", "cat"])
    house.watch(nas, "weekly", every(8 * DAY_S))
    house.report(nas, "weekly", "exit 1")
    assert house.world.run_until(lambda: family.got["ann"], 5, 0.05)
    family.late_s = 20
    house.run(4)
    family.late = {"bob"}  # Cat would take the recovery now, but its alarm is in the retry that hangs.
    house.report(nas, "weekly")
    house.run(2)
    both = ["weekly failed", "weekly reports again"]
    assert family.got == {"ann": both}
    assert nas.view().missed == pi.view().missed == "451"
    house.run(60)
    assert family.got == {"ann": both, "cat": both}
    family.late = set()
    house.run(60)
    assert family.got == {"ann": both, "bob": both, "cat": both}
    assert nas.view().missed == pi.view().missed == ""


def test_the_pause_doubles_until_the_record_expires_and_a_refusal_is_not_repeated():
    house = House((0,), ttl_s=2_000)
    (nas,) = house.first
    family = Family(house, ["bob"])
    family.dead = {"cat"}
    house.post(nas)
    house.run(3_000)
    pauses_s = [later - earlier for earlier, later in pairwise(family.tries["bob"])]
    assert pauses_s == pytest.approx([1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600], abs=0.9)
    assert len(family.tries["ann"]) == len(family.tries["cat"]) == 1
    assert (nas.view().expired, nas.view().missed) == (1, "550")
    assert not nas.sender().late_recipients


def test_no_alarm_follows_the_recovery_that_another_node_has_sent():
    house = House((0, 0))
    first, second = house.in_line()
    family = Family(house, ["bob"])
    house.watch(first, "weekly", every(8 * DAY_S))
    house.report(first, "weekly", "exit 1")
    house.run(135)
    family.late = set()

    def refuse_first(host, rule, job, done):
        if host is first and not job.is_retry:
            house.world.at(
                house.world.now_s + 0.1, partial(host.do, partial(done, Failure("503", status=503)))
            )
        else:
            family.request(host, rule, job, done)

    house.receiver.request = refuse_first
    house.report(second, "weekly")
    house.run(200)
    assert family.got["ann"] == ["weekly failed", "weekly reports again"]
    assert family.got["bob"] == ["weekly reports again"]


def test_a_flood_arrives_as_the_same_messages_also_after_the_clock_is_set():
    house = House((0,), ttl_s=DAY_S)
    (nas,) = house.first
    house.world.steps_ms[nas.address] -= TWO_HOURS_MS
    house.run(5)
    family = Family(house, ["bob"])
    for count in [1] * 12 + [100] * 3:
        for _ in range(count):
            house.post(nas)
        house.run(15)
    house.run(60)
    assert not nas.sender().backlog
    house.world.steps_ms[nas.address] += TWO_HOURS_MS
    family.late = set()
    house.run(300)
    assert len(family.got["ann"]) > 12
    assert family.got["bob"] == family.got["cat"] == family.got["ann"]


@pytest.mark.parametrize(("asked_s", "count"), [(0, 2), (3_600, 0)])
def test_a_new_message_ends_the_pause_unless_the_service_has_asked_for_it(asked_s, count):
    house = House((0,))
    (nas,) = house.first
    family = Family(house, ["bob"])
    family.pause_s = asked_s
    house.post(nas)
    house.run(300)
    family.late = set()
    house.post(nas)
    house.run(5)
    assert (len(family.got["ann"]), len(family.got["bob"])) == (2, count)
