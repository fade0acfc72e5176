"""A machine that only lacks records holds up no alarm, and one that may have the report does."""

from functools import partial
from itertools import product

import pytest

from tests.sim.trailing.cluster import Trailing

THIN = (128, 0.15, 3)
SLOW_BYTES_PER_S = 16_000

# `pi` needs about 75 s for so many.
BACKLOG = 2_000


def trailing(kind, **options):
    house = Trailing(THIN if kind == "thin" else None, **options)
    if kind == "slow":
        house["pi"].read_bytes_per_s = SLOW_BYTES_PER_S
    return house


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("kind", ["slow", "thin"])
def test_an_alarm_does_not_wait_for_a_machine_that_only_lacks_records(kind):
    house = trailing(kind)
    due_s = house.begin_check("job")
    house.run_to(due_s - 15)
    house.burst(house["hub"], BACKLOG)
    assert house.rung_s("job", 120) - due_s < 10
    assert len(house["pi"]) < BACKLOG / 2


@pytest.mark.heavy
@pytest.mark.parametrize(("kind", "check"), [("thin", "ping"), ("thin", "plan"), ("slow", "plan")])
def test_a_hub_that_restarts_waits_for_the_site_that_has_the_only_report(kind, check):
    house = trailing(kind)
    hub, nas, pi = house.first
    due_s = house.begin_check("job", check)
    house.run_to(due_s - 30)
    house.stop(nas, "kill")
    house.burst(hub, BACKLOG)
    house.stop(hub, "kill")
    house.burst(house["pi"], 400)  # The report lies between two bursts, so that it arrives late.
    house.run(1)
    house.take_report("pi", "job")
    house.run(1)
    house.burst(house["pi"], 400)
    house.run_to(due_s + 5)
    house.start(hub.machine)
    house.start(nas.machine)
    assert not house.has_report("hub", "job")
    assert len(house["hub"]) > len(house["pi"]) + 1_000
    house.run(5)
    (site,) = (each for each in house["hub"].contacts(house["hub"].now()).peers if each.node_id == pi.node_id)
    assert site.comparing  # This holds the alarm once the link no longer counts as new.
    house.run(100)
    assert (house.alarms("job"), house.has_report("hub", "job")) == ([], True)


@pytest.mark.heavy
def test_an_alarm_waits_for_a_report_behind_the_trailing_machines_own_urgent_records():
    house = trailing("thin")
    due_s = house.begin_check("job", "plan")
    house.run_to(due_s - 15)
    house.burst(house["hub"], BACKLOG)
    house.burst(house["pi"], 800, priority="5")
    house.run(1)
    house.take_report("pi", "job")
    house.run_to(due_s + 8)
    assert not house.has_report("hub", "job")
    house.run(60)
    assert (house.alarms("job"), house.has_report("hub", "job")) == ([], True)


@pytest.mark.heavy
def test_ordinary_records_in_both_directions_delay_an_alarm_only_by_one_comparison():
    """The reports of another check are urgent, and arrive late too, but no backlog of them forms."""
    house = trailing("thin")
    house.stop(house["nas"], "leave")
    house.begin_check("other")
    due_s = house.begin_check("job")
    house.run_to(due_s - 20)
    house.flood(110)
    for second in range(0, 110, 10):
        house.world.at(house.world.now_s + second, partial(house.take_report, "pi", "other"))
    house.run_to(due_s + 70)
    assert house.alarms("job")
    assert not house.alarms("other")


@pytest.mark.heavy
def test_each_alarm_waits_until_the_urgent_records_have_arrived_up_to_its_own_time():
    house = trailing("thin")
    house.stop(house["nas"], "leave")
    dead_s = house.begin_check("dead")
    house.run(50)
    due_s = house.begin_check("job", "plan")
    house.run_to(dead_s - 10)
    for _ in range(55):  # `pi` needs over three seconds for each of these bursts.
        house.burst(house["pi"], 100, priority="5")
        house.run(1)
    house.take_report("pi", "job")
    house.run_to(due_s + 70)
    assert (bool(house.alarms("dead")), house.has_report("hub", "job")) == (True, False)
    assert house.world.run_until(lambda: house.has_report("hub", "job"), 75, every_s=1)
    assert house.alarms("job") == []


@pytest.mark.heavy
def test_an_alarm_waits_while_ordinary_records_crowd_out_the_first_comparison_of_a_link():
    """Nobody pushes a report from before the link came up, so it overtakes nothing."""
    house = Trailing((64, 0.7, 10), seed=1)
    house.stop(house["nas"], "leave")
    due_s = house.begin_check("job", "plan")
    for _ in range(30):
        house.burst(house["hub"], 12)
        house.run(1)
    house.run_to(due_s - 70)
    house.cut(house["pi"])
    house.run(33)
    house.take_report("pi", "job")
    house.run(2)
    house.heal()
    assert house.world.run_until(lambda: house["pi"].links, 60, every_s=0.01)
    house.burst(house["hub"], 700)
    house.burst(house["pi"], 700)
    house.flood(30)
    house.run_to(due_s + 60)
    assert not house.has_report("hub", "job")
    assert house.world.run_until(lambda: house.has_report("hub", "job"), 80, every_s=1)
    assert house.alarms("job") == []


@pytest.mark.heavy
def test_an_alarm_waits_for_the_first_comparison_of_a_link_of_any_age(monkeypatch):
    monkeypatch.setattr("tests.sim.trailing.cluster.WITHIN_S", 680)
    house = Trailing((64, 0.7, 10), seed=1)
    house.stop(house["nas"], "leave")
    due_s = house.begin_check("job", "plan")
    for _ in range(30):
        house.burst(house["hub"], 12)
        house.run(1)
    house.run_to(due_s - 315)
    house.cut(house["pi"])
    house.flood(33)
    house.run(33)
    house.take_report("pi", "job")
    house.run(2)
    house.heal()
    assert house.world.run_until(lambda: house["pi"].links, 60, every_s=0.01)
    house.burst(house["hub"], 700)
    house.burst(house["pi"], 700)
    house.flood(80)
    house.run_to(due_s + 90)
    assert not house.has_report("hub", "job")
    assert house.world.run_until(lambda: house.has_report("hub", "job"), 200, every_s=1)
    assert house.alarms("job") == []


@pytest.mark.heavy
def test_a_stall_does_not_make_an_alarm_wait_for_ordinary_records():
    """The link has stayed up, so a report from the time of the stall would have been pushed."""
    house = Trailing((64, 0.7, 10), seed=1)
    house.stop(house["nas"], "leave")
    due_s = house.begin_check("job")
    house.run_to(due_s - 40)
    house.flood(100)
    house.run(25)
    house["hub"].pause()
    house.run(6)
    house["hub"].resume(timer_first=True)
    house.run_to(due_s + 90)
    assert house["hub"] in house.alarms("job")


@pytest.mark.heavy
def test_an_alarm_waits_behind_the_urgent_records_of_a_machine_whose_clock_is_ahead():
    house = Trailing((64, 0.7, 10), offsets_ms=(0, 0, 9_000), seed=1)
    house.stop(house["nas"], "leave")
    due_s = house.begin_check("job", "plan")
    house.run_to(due_s - 18)
    for _ in range(15):
        house.burst(house["hub"], 110)
        house.burst(house["pi"], 110, priority="5")
        house.run(1)
    house.take_report("pi", "job")
    assert house.world.run_until(lambda: house.has_report("hub", "job"), 150, every_s=1)
    assert house.alarms("job") == []


@pytest.mark.heavy
def test_an_alarm_waits_for_a_report_that_the_trailing_machine_has_only_announced():
    """The till has reported during an outage, so `pi` fetches the report, and does not push it on."""
    house = trailing("slow", has_till=True)
    house.stop(house["nas"], "leave")  # It would fetch the report for the hub.
    due_s = house.begin_check("job", "plan")
    house.run_to(due_s - 60)
    house.cut(house["till"])
    house.run(20)
    house.take_report("till", "job")
    house.burst(house["hub"], BACKLOG)
    house.stop(till := house["till"], "kill")
    house.run_to(due_s - 3)
    house.heal()
    house.start(till.machine)
    house.run_to(due_s)
    assert house.has_report("pi", "job")
    house.run(8)
    assert not house.has_report("hub", "job")
    house.run(60)
    assert house.alarms("job") == []


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("thin", "posters"),
    [
        pytest.param((64, 0.7, 10), ("hub", "pi"), id="the hub requests it"),
        pytest.param((64, 0.15, 1), ("pi",), id="the hub copies pages"),
    ],
)
def test_an_alarm_waits_while_ordinary_records_crowd_out_an_announced_report(thin, posters):
    """`pi` has fetched the report from the till, so it does not push it, and it overtakes nothing."""
    house = Trailing(thin, has_till=True, seed=2)
    house.stop(house["nas"], "leave")
    due_s = house.begin_check("job", "plan")
    house.run_to(due_s - 70)
    for second, name in product(range(100), posters):
        house.world.at(house.world.now_s + second, partial(house.burst, house[name], 28))
    house.run(10)
    house.cut(house["till"])
    house.run(33)
    house.take_report("till", "job")
    house.stop(till := house["till"], "kill")
    house.run_to(due_s - 10)
    house.heal()
    house.start(till.machine)
    house.run_to(due_s)
    assert (house.has_report("pi", "job"), house.has_report("hub", "job")) == (True, False)
    house.world.run_until(lambda: house.has_report("hub", "job"), 100, every_s=1)
    assert house.alarms("job") == []


@pytest.mark.heavy
def test_an_alarm_waits_for_a_requested_report_whose_origin_has_lost_power():
    """Only the hub has got the push. The comparison for the earlier check is given up before its answer."""
    house = Trailing((64, 0.7, 10), seed=2)
    house.begin_check("dead")
    house.run(50)
    due_s = house.begin_check("job", "plan")
    house.run_to(due_s - 70)
    for second, name in product(range(100), ("hub", "pi")):
        house.world.at(house.world.now_s + second, partial(house.burst, house[name], 28))
    house.run_to(due_s - 8)
    house.take_report("nas", "job")
    house.run(0.05)
    house.stop(house["nas"], "power")
    house.run_to(due_s + 30)
    assert (house.has_report("hub", "job"), house.has_report("pi", "job")) == (True, False)
    assert house.world.run_until(lambda: house.has_report("pi", "job"), 70, every_s=1)
    assert house.alarms("job") == []
