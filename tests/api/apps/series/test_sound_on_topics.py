"""What a phone on a topic hears of a check or a machine, by the model of ntfy's Android app."""

import pytest

from tests.api.apps.ntfy.client import ask, copy, events, say
from tests.api.live import live
from tests.node.apps.alerts.notify.android import Android

HOUR_S = 3_600


class Phones:
    """A phone that obeys each event and one that polls. Both must make the same sounds."""

    def __init__(self, topic="jobs"):
        self.listening, self._polling = Android(), Android()
        self._topic, self._since = topic, "all"

    async def fetch(self, it):
        got = events(await ask(it, "GET", f"/{self._topic}/json?poll=1&since={self._since}"))
        self._since = got[-1]["id"] if got else self._since
        self.listening.receive(got)
        self._polling.poll(got)
        assert len(self._polling.sounded) == len(self.listening.sounded)
        return self.listening


async def report(it, pass_time, name, failure=""):
    query = "in=30d&remind=off&back=back" + (f"&failure={failure}" if failure else "")
    await say(it, "PUT", f"/v1/series/{name}?{query}", "late")
    pass_time(it.node, 1)


@pytest.mark.parametrize("name", ["jobs/db", "jobs/web1/db"])
async def test_each_first_failure_sounds_and_the_retraction_removes_all(pass_time, name):
    phones = Phones()
    async with live() as it:
        for failure in ("first", "again", "", "second", "still"):
            await report(it, pass_time, name, failure)
            phone = await phones.fetch(it)
        assert (phone.sounded, phone.shown) == (["first", "second"], ["back", "still"])
        await say(it, "DELETE", f"/v1/series/{name}")
        shown = (await phones.fetch(it)).shown
        assert not {"back", "still"} & {*shown}


async def test_a_failure_sounds_on_a_phone_that_missed_the_recovery_and_moved_to_another_node(pass_time):
    phones = Phones()
    async with live() as it, live() as other:
        await report(it, pass_time, "jobs/db", "first")
        await phones.fetch(it)
        for failure in ("", "second"):
            await report(it, pass_time, "jobs/db", failure)
        copy(it.node, other.node)
        phone = await phones.fetch(other)
        assert (phone.sounded, phone.shown) == (["first", "second"], ["back", "second"])


@pytest.mark.parametrize("is_swept", [True, False])
async def test_an_outage_outlasts_its_records(pass_time, is_swept):
    """A daily job can report in the second between the expiry of its last notice and the sweep."""
    phones = Phones()
    async with live() as it:
        for failure in ("first", "again", "", "second"):
            pass_time(it.node, 25 * HOUR_S)
            if is_swept:
                it.node._sweep_slice()
            await report(it, pass_time, "jobs/db", failure)
            phone = await phones.fetch(it)
            it.node._sweep_slice()
        assert (phone.sounded, phone.shown) == (["first", "second"], ["back", "second"])


async def test_an_alarm_sounds_after_a_recovery_and_its_reminders_do_not(pass_time):
    phones = Phones()
    async with live() as it:
        for _ in range(2):
            await say(it, "PUT", "/v1/series/jobs/db?in=1m&remind=1h&back=back", "late")
            for seconds in (90, HOUR_S, HOUR_S):
                await phones.fetch(it)
                pass_time(it.node, seconds)
            pass_time(it.node, 1)
        phone = await phones.fetch(it)
        assert phone.sounded == ["late", "late"]
        assert [line.partition(" for ")[0] for line in phone.shown] == ["back", "late (late"]
        await say(it, "PUT", "/jobs/db/clear")
        assert (await phones.fetch(it)).shown == ["back"]


async def test_a_machine_sounds_each_time_that_it_is_down(pass_time):
    phones = Phones("nodes")
    async with live() as it:
        for tag in ("node-down", "recovered") * 2:
            await say(it, "POST", f"/nodes/nas?tags={tag}", tag)
            pass_time(it.node, 1)
            phone = await phones.fetch(it)
        assert (phone.sounded, phone.shown) == (["node-down"] * 2, ["recovered"] * 2)


async def test_a_topic_gets_no_deep_value_or_text_nor_their_retractions():
    async with live() as it:
        value = await say(it, "PUT", "/v1/series/jobs/web1/load", "0.5")
        await say(it, "PUT", "/v1/records/jobs/web1/note", "text")
        first = await say(it, "POST", "/jobs", "first")
        for id in (value["id"], "jobs/web1/note"):
            await say(it, "DELETE", f"/v1/records/{id}")
        await say(it, "PUT", "/v1/series/jobs/web1/load", "0.7")
        assert events(await ask(it, "GET", f"/jobs/json?poll=1&since={first['id']}")) == []
