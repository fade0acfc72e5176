"""`docs/examples/follow.mjs` follows current values, and resumes from its position."""

import json
from contextlib import contextmanager

import pytest

from dayfly import Client
from tests.api.nodes import lone_node
from tests.foreign import javascript, node_js
from tests.partitions import cuttable_cluster
from tests.processes import ROOT, cluster, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

MODULE = ROOT / "docs/examples/follow.mjs"

VALUES = """import(process.argv[1]).then(async ({ followValues }) => {
  const [nodes, options] = JSON.parse(process.argv[2]);
  for await (const { event, name, raw, trouble } of followValues(nodes, { ...options, onError() {} }))
    console.log([event, name, raw, trouble].filter(Boolean).join(" "));
})"""


@contextmanager
def following_values(nodes, **options):
    """Provide a function that checks the next lines, and that no others have come."""
    expected = []
    with running(*node_js(), VALUES, MODULE, json.dumps([[node.url for node in nodes], options])) as program:

        def expect(*lines):
            expected.extend(lines)
            wait_until(lambda: program.log.read_text().count("\n") >= len(expected), f"it prints {lines}", 60)
            assert program.log.read_text().splitlines() == expected

        yield expect


def test_names_select_current_values_beside_a_prefix():
    with lone_node() as node:
        client = Client(node.url)
        for name, text in [("home/temp", "old"), ("home/temp", "21"), ("home/temp2", "x"), ("other/a", "x")]:
            client.set(name, text)
        for options in [{"names": "home/temp"}, {"names": "home/temp", "prefix": "news/"}]:
            with following_values([node], **options) as expect:
                expect("value home/temp 21", "caught-up")
                client.set("home/temp2", "y")
                client.retract_series("home/temp")
                expect("removed home/temp")
                client.set("home/temp", "21")
                expect("value home/temp 21")


def test_a_failover_yields_only_what_differs_and_the_last_node_tells_of_its_trouble():
    with cuttable_cluster(3) as c:
        first, second, third = c.nodes
        client = Client(third.url)
        client.set("k/stays", "1", wait="all", wait_s=30)
        with following_values(c.nodes[:2], prefix="k/") as expect:
            expect("value k/stays 1", "caught-up")
            client.set("k/goes", "1")
            expect("value k/goes 1")
            c.cut(first)
            client.retract_series("k/goes")
            expect("caught-up isolated", "removed k/goes", "caught-up")
            # A new loop does not begin with the stale values of its first node.
            with following_values(c.nodes[:2], prefix="k/") as expect_of_new:
                expect_of_new("value k/stays 1", "caught-up")
            first.kill()
            third.kill()
            expect("caught-up isolated")
            Client(second.url).set("k/stays", "2")
            expect("value k/stays 2")


RESUME = """import(process.argv[1]).then(async ({ follow }) => {
  const [nodes, resume, last, fails] = JSON.parse(process.argv[2]), got = [];
  const onRetracted = (id, { name }) => {
    if (fails) throw new Error("the database is down");
    got.push(`no ${name ?? id}`);
  };
  const options = { since: "all", resume: resume ?? undefined, onRetracted, onError() {} };
  const loop = follow(nodes, { ...options, signal: AbortSignal.timeout(60_000) });
  try {
    for await (const { raw } of loop) if (got.push(raw) && raw === last) break;
  } catch {}
  console.log(JSON.stringify([got, loop.position()]));
})"""


def test_a_loop_resumes_from_its_position_and_misses_no_retraction():
    with cluster() as c:
        first, second = c.start(2)
        client = Client(first.url)

        def follow(position, last, fails=False):
            return javascript(RESUME, MODULE, json.dumps([[first.url, second.url], position, last, fails]))

        value = client.set("k/a", "one")
        client.post("two")
        got, position = follow(None, "one")
        assert got == ["one"]
        client.retract_series("k/a")
        client.post("three", wait="all", wait_s=30)
        got, position = follow(position, "three", fails=True)
        assert got == ["two"]
        retractions = ["no k/a", f"no {value.id}"]
        assert follow(position, "three")[0] == [*retractions, "three"]
        first.kill()
        got, _ = follow(position, "three")
        assert [each for each in got if each != "two"] == [*retractions, "three"]
