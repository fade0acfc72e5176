"""An outgoing channel, with the requests that wake iPhones as the example."""

import pytest
import trio

from api.apps.ntfy.upstream import Upstream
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
