"""Steady posts do not make the browser draw in every frame."""

import time

import pytest
from playwright.sync_api import expect

from tests.processes import cluster

pytestmark = pytest.mark.heavy

WATCH = """
window.seen = { batches: 0, dots: 0 };
document.addEventListener("dayfly-records", ({ detail }) => {
    document.body.dataset.last = detail.at(-1).id;
});
for (const [name, selector] of [["batches", "#rows"], ["dots", "#map .pulses"]]) {
    new MutationObserver(changes => { seen[name] += changes.some(change => change.addedNodes.length); })
        .observe(document.querySelector(selector), { childList: true });
}
"""


def test_a_stream_is_drawn_in_batches_and_a_single_post_at_once(open_tab):
    with cluster() as c:
        node, peer = c.add(), c.add()
        c.wait_linked()
        tab = open_tab(node)
        page = tab.page
        expect(page.locator("#map .node[data-state=up]")).to_have_count(1)
        expect(page.locator("#feed-empty")).to_be_visible()
        page.evaluate("new Promise(requestAnimationFrame)")  # No real frame may be pending.
        page.clock.pause_at(time.time() + 60)
        page.evaluate(WATCH)

        def post(number):
            peer.post("on", f"steady/{number}")
            expect(page.locator("body")).to_have_attribute("data-last", f"steady/{number}")
            page.clock.run_for(50)

        for number in range(12):
            post(number)
        page.clock.run_for(1000)
        assert tab.row("steady/").count() == 12
        stream = page.evaluate("seen")
        assert stream["batches"] <= 6
        assert stream["dots"] <= 2  # A new period may begin during the stream.

        post(12)
        assert page.evaluate("seen") == {name: count + 1 for name, count in stream.items()}
        tab.close()
