"""An outgoing channel, with the requests that wake iPhones as the example."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from api.apps.ntfy.upstream import Upstream
from node.delivery.failure import Failure
from tests.api.live import make_node, post


@pytest.mark.part_fails
async def test_a_bug_in_one_request_stops_neither_the_node_nor_the_next_request(monkeypatch, autojump_clock):
    sent = []

    async def poll(self, notice):
        if notice.id == "alerts/1":
            raise KeyError("planted")
        sent.append(notice.id)

    monkeypatch.setattr(Upstream, "_poll", poll)
    node = make_node(ntfy_upstream="http://127.0.0.1:1", public_url="https://phone.example")
    upstream, stopped = Upstream(node, lambda path: True), trio.Event()
    post(node, "x", "alerts/1")
    post(node, "x", "alerts/2")
    stopped.set()
    await upstream.run(stopped)
    assert sent == ["alerts/2"]
    assert (upstream.statistics.failed, upstream.statistics.waiting) == (1, 0)
    assert node.bus.guard.failures == {"channels": 1}


@asynccontextmanager
async def during_an_outage(monkeypatch, status=503):
    """Run a channel whose requests fail while `failure` is set. `tried` has the time and the id of each."""
    run = SimpleNamespace(failure=Failure("it is down", status=status), tried=[], sent=[])

    async def poll(self, notice):
        run.tried.append((trio.current_time(), notice.id))
        if run.failure is None:
            run.sent.append(notice.id)
        return run.failure

    monkeypatch.setattr(Upstream, "_poll", poll)
    run.node = make_node(ntfy_upstream="http://127.0.0.1:1", public_url="https://phone.example")
    upstream = Upstream(run.node, lambda path: True)
    run.counts = upstream.statistics
    async with trio.open_nursery() as nursery:
        nursery.start_soon(upstream.run, trio.Event())
        yield run
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("outage_s", [40, 3_000])
async def test_each_topics_newest_failed_request_follows_the_new_ones(monkeypatch, autojump_clock, outage_s):
    async with during_an_outage(monkeypatch) as run:
        for id in ("alerts/1", "door/1", "alerts/2"):
            post(run.node, "x", id)
        await trio.sleep(outage_s)
        assert len(run.tried) <= 8 + outage_s / 60
        run.failure = None
        for id in ("alerts/3", "news/1"):
            post(run.node, "x", id)
        await trio.sleep(2)
        assert run.sent[:2] == ["alerts/3", "news/1"]
        assert sorted(run.sent[2:]) == ["alerts/2", "door/1"]
        assert (run.counts.sent, run.counts.failed, run.counts.waiting, run.counts.error) == (4, 1, 0, "")


async def test_a_failed_request_arrives_within_a_minute_of_the_recovery(monkeypatch, autojump_clock):
    async with during_an_outage(monkeypatch) as run:
        post(run.node, "x", "alerts/1")
        await trio.sleep(1_000)
        run.failure = None
        await trio.sleep(60)
        assert run.sent == ["alerts/1"]


async def test_a_request_is_given_up_after_an_hour(monkeypatch, autojump_clock):
    async with during_an_outage(monkeypatch) as run:
        post(run.node, "x", "alerts/1")
        await trio.sleep(7_200)
        assert 3_500 < run.tried[-1][0] - run.tried[0][0] <= 3_600
        assert (run.counts.failed, run.counts.waiting) == (1, 0)


async def test_a_message_that_has_ended_wakes_no_phone_much_later(monkeypatch, autojump_clock):
    async with during_an_outage(monkeypatch) as run:
        post(run.node, "x", "alerts/1")
        await trio.sleep(100)
        run.node.retract("alerts/1")
        run.failure = None
        await trio.sleep(100)
        assert (run.sent, run.counts.waiting) == ([], 0)


async def test_a_rate_limit_slows_down_new_requests_too(monkeypatch, autojump_clock):
    async with during_an_outage(monkeypatch, 429) as run:
        for number in range(50):
            post(run.node, "x", f"alerts/{number}")
        await trio.sleep(25)
        run.failure = None
        await trio.sleep(10)
        assert run.sent == [f"alerts/{number}" for number in [*range(3, 50), 2]]
