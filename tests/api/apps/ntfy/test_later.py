"""ntfy's scheduled messages. tests/system/test_alarms.py waits for them to come."""

import json

import pytest

from api.apps.ntfy.later import waiting
from tests.api.apps.ntfy.arrivals import fire
from tests.api.apps.ntfy.client import ask, copy, events, follow, replayed, say
from tests.api.live import live


async def polled(it, query=""):
    return events(await ask(it, "GET", f"/alerts/json?poll=1&{query}"))


@pytest.mark.heavy
@pytest.mark.parametrize("fast", [False, True])
async def test_a_message_waits_however_its_time_is_sent(fast):
    names = ("In", "At", "Delay", "X-In", "X-At", "X-Delay")
    as_json = '{{"topic":"alerts","message":"x","{}":"1h"}}'.format
    requests = [
        *(("POST", "/alerts", (f"{name}: 1h",), "x") for name in (*names, "Dayfly-In")),
        *(("PUT", f"/alerts?{name}=1h", (), "x") for name in names),
        *(("POST", "/", (), as_json(name)) for name in ("delay", "Delay", "in", "at")),
        ("GET", "/alerts/publish?message=x&in=60+min", (), ""),
        ("POST", "/alerts?template=1&message={{.a}}&in=1h", (), '{"a":"x"}'),
    ]
    async with live(fast=fast) as it:
        answers = []
        for method, target, headers, body in requests:
            answers += events(await ask(it, method, target, *headers, body=body.encode()))
            assert answers[-1]["time"] == pytest.approx(it.node.wall_ms() / 1000 + 3600, abs=30)
        assert await polled(it) == []
        for query in ("scheduled=1", "sched=yes"):
            assert sorted(await polled(it, query), key=str) == sorted(answers, key=str)
        assert await polled(it, "scheduled=1&title=other") == []
        stream = await follow(it, "/alerts/json?scheduled=1&since=all")
        assert (await stream.event()) in answers


async def test_a_refused_message_is_neither_sent_nor_planned():
    rows = [
        (40004, "'soon' is not a time", "x", "In: soon"),
        (40004, "not a time", "x", "At: tomorow 10am"),
        (40004, "in the past", "x", "At: 1700000000"),
        (40004, "needs a unit", "x", "In: 30"),
        (40005, "10s", "x", "In: 5s"),
        (40006, "7d", "x", "In: 8d"),
        (40002, "Cache: no", "x", "In: 1h", "Cache: no"),
        (40014, "Attach", "x", "In: 1h", "Filename: a.txt"),
        (41301, "65536", "x" * 70_000, "In: 1h"),
    ]
    async with live(fast=True) as it:
        for code, words, body, *headers in rows:
            refusal = json.loads((await ask(it, "POST", "/alerts", *headers, body=body.encode())).body)
            assert refusal["code"] == code, refusal
            assert words in refusal["error"], refusal
        assert it.node.page(b"", 9) == []


@pytest.mark.parametrize("named", [False, True])
async def test_a_post_replaces_a_waiting_message_and_a_delete_cancels_it(named):
    async with live() as it:
        for method, suffix, left in (
            ("POST", "?in=2h", ["new"]),
            ("POST", "", []),
            ("DELETE", "", []),
            ("PUT", "/clear", ["old"]),
        ):
            first = await say(it, "POST", "/alerts/job?in=1h" if named else "/alerts?in=1h", "old")
            name = "alerts/job" if named else f"alerts/{first['id']}"
            await say(it, method, f"/{name}{suffix}", "new")
            assert [plan.raw for plan in it.node.plans.waiting(name)] == left


async def test_a_slow_reader_gets_the_plan_that_counts_when_its_turn_comes():
    async with live() as it:
        for number, name in enumerate(("first", "renewed", "cancelled"), 1):
            await say(it, "POST", f"/alerts/{name}?in={number}h", name)
        views = waiting(it.node, ("alerts/",))
        assert next(views).raw == "first"
        await say(it, "POST", "/alerts/renewed?in=5h", "new")
        await say(it, "DELETE", "/alerts/cancelled")
        assert [view.raw for view in views] == ["new"]


async def test_a_message_comes_as_announced_also_after_one_that_was_posted_meanwhile():
    async with live() as it:
        announced = await say(it, "POST", "/alerts?in=20s&title=Bins", "later")
        meanwhile = await say(it, "POST", "/alerts", "now")
        fire(it.node, f"alerts/{announced['id']}")
        assert await polled(it, f"scheduled=1&since={meanwhile['id']}") == [announced]


@pytest.mark.heavy
@pytest.mark.parametrize("renewal", ["?in=1h", ""], ids=["by a plan", "by a message"])
async def test_a_false_alarm_leaves_the_phone_and_takes_no_newer_message_with_it(renewal):
    async with live() as cut_off, live() as informed:
        alarm = await say(informed, "POST", "/alerts/backup?in=20s", "no backup")
        copy(informed.node, cut_off.node)
        await say(informed, "POST", f"/alerts/backup{renewal}", "fine")
        fire(cut_off.node, "alerts/backup")
        assert await replayed(cut_off, "all") == ["no backup"]
        copy(cut_off.node, informed.node)
        copy(informed.node, cut_off.node)
        for it in (cut_off, informed):
            assert it.node.get(f"alerts/{alarm['id']}") is None
            earlier = (await say(it, "POST", "/other"))["id"]
            found = await replayed(it, earlier)
            assert found == (["message_delete backup"] if renewal else ["fine"])
