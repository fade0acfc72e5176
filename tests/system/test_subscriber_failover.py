"""A subscriber that names several nodes misses nothing when one is silent, killed, full or cut off.

In each story, the Python client and `docs/examples/follow.mjs` follow the same cluster at the same time.
"""

import json
import signal
import time
from contextlib import contextmanager

import pytest

from dayfly import Client
from tests.foreign import javascript, node_js
from tests.partitions import cuttable_cluster
from tests.processes import ROOT, cluster, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

MODULE = ROOT / "docs/examples/follow.mjs"

FOLLOW = """import(process.argv[1]).then(async ({ follow }) => {
  const records = follow(JSON.parse(process.argv[2]), { prefix: "k/", onError() {} });
  console.log("called");
  for await (const record of records) console.log(record.id);
})"""


class Subscribers:
    def __init__(self, watch, program):
        self.watch = watch
        self._program = program
        self._expected = []

    def expect(self, *ids):
        """Check that both subscribers get these records next, and that they have got no others."""
        assert [self.watch.next(60).id for _ in ids] == [*ids]
        self._expected += ids
        self._program.wait_for(f"{ids[-1]}\n")
        assert self._program.log.read_text().splitlines() == ["called", *self._expected]


@contextmanager
def subscribers_of(nodes):
    urls = [node.url for node in nodes]
    with (
        Client(*urls).watch(prefix="k/") as watch,
        running(*node_js(), FOLLOW, MODULE, json.dumps(urls)) as program,
    ):
        program.wait_for("called")
        yield Subscribers(watch, program)


def slow_time_ns():
    return time.clock_gettime_ns(time.CLOCK_REALTIME) - 30 * 10**9


def test_the_start_is_the_call_although_the_first_node_is_silent():
    with cluster() as c:
        second = c.add()
        c.constants["time.time_ns"] = slow_time_ns
        first = c.add()
        c.wait_linked()
        first.post("x", "k/before")
        c.wait_equal(1)
        first.signal(signal.SIGSTOP)
        with subscribers_of([first, second]) as subscribers:
            second.post_batch(["x"] * 20, "k/")
            subscribers.expect(*(f"k/{number}" for number in range(20)))
            first.signal(signal.SIGCONT)
            first.post("The slow clock stamps this before the call.", "k/slow")
            subscribers.expect("k/slow")


LATE_LOOP = """import(process.argv[1]).then(async ({ follow, post }) => {
  const [node, slow] = process.argv.slice(2), ids = [];
  const records = follow([node], { signal: AbortSignal.timeout(60_000) });
  await post([node], "x", { id: "first" });
  await fetch(`${slow}/v1/records/slow?wait=all&timeout=30s`, { method: "PUT", body: "x" });
  for await (const { id } of records) {
    if (ids.push(id) === 1) await post([node], "x", { id: "last" });
    if (id === "last") break;
  }
  console.log(JSON.stringify(ids));
})"""


def test_a_record_of_a_slow_clock_is_new_if_it_arrives_after_a_new_one():
    with cluster() as c:
        node = c.add()
        c.constants["time.time_ns"] = slow_time_ns
        slow = c.add()
        c.wait_linked()
        assert javascript(LATE_LOOP, MODULE, node.url, slow.url) == ["first", "slow", "last"]


def test_subscribers_leave_an_isolated_and_a_frozen_node_but_not_the_last_survivor():
    with cuttable_cluster(3) as c, subscribers_of(c.nodes) as subscribers:
        first, second, third = c.nodes
        third.post("x", "k/all are well")
        subscribers.expect("k/all are well")
        c.cut(first)
        third.post("x", "k/the first is cut off")
        subscribers.expect("k/the first is cut off")
        first.kill()
        second.signal(signal.SIGSTOP)
        third.post("x", "k/the second is frozen")
        subscribers.expect("k/the second is frozen")
        second.kill()
        wait_until(
            lambda: third.ask("GET", "/readyz", prefer="health").headers["dayfly-health"] == "isolated",
            "the third is isolated",
        )
        assert subscribers.watch.next(2.5) is None  # A keepalive tells both subscribers so.
        third.post("x", "k/only the third is left")
        subscribers.expect("k/only the third is left")


def test_subscribers_leave_a_killed_and_a_full_node():
    with cluster() as c:
        first, small, large = c.add(), c.add("--records-max", "1000"), c.add()
        c.wait_linked()
        with subscribers_of(c.nodes) as subscribers:
            large.post("x", "k/all are well")
            subscribers.expect("k/all are well")
            first.kill()
            large.post("x", "k/the first is dead")
            subscribers.expect("k/the first is dead")
            large.post_batch(["x"] * 1500, "filler/")
            large.post("x", "k/the second is full")
            subscribers.expect("k/the second is full")
            assert small.ask("GET", "/v1/records/k/the%20second%20is%20full").status == 404
