"""`docs/examples/follow.mjs` follows current values, and resumes from its position."""

import json
from contextlib import ExitStack, contextmanager

import pytest

from cluster.tokens.entry import key_of
from dayfly import Client, run_node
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


@contextmanager
def changes_in_javascript(nodes):
    """Provide a function that returns all changes so far, as pairs of name and text."""
    with running(*node_js(), VALUES, MODULE, json.dumps([[node.url for node in nodes], {}])) as program:

        def changes():
            lines = [line.split() for line in program.log.read_text().split("\n")[:-1]]
            return [(words[1], "".join(words[2:])) for words in lines if words[0] != "caught-up"]

        yield changes


@contextmanager
def changes_in_python(nodes):
    got = []
    with Client(*(node.url for node in nodes)).watch_values() as values:

        def changes():
            got.extend((name, record and record.raw) for name, record in iter(lambda: values.next(0), None))
            return got

        yield changes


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


def test_a_troubled_survivor_brings_back_nothing_and_is_believed_once_it_is_well():
    with cuttable_cluster(3) as c, ExitStack() as stack:
        first, second, _ = c.nodes
        client, survivor = Client(first.url), Client(second.url)
        for name in ("k/corrected", "k/withdrawn"):
            client.set(name, "old", wait="all", wait_s=30)
        in_javascript = stack.enter_context(changes_in_javascript([first, second]))
        in_python = stack.enter_context(changes_in_python([first, second]))

        def expect(**texts):
            texts = {f"k/{name}": text for name, text in texts.items()}
            wait_until(
                lambda: table(in_javascript()) == table(in_python()) == texts, f"both have {texts}", 60
            )

        def table(changes):
            return {name: text for name, text in dict(changes).items() if text}

        expect(corrected="old", withdrawn="old")
        c.cut(second)
        wait_until(lambda: survivor.set("k/local", "one").warning, "it knows that it is isolated")
        client.set("k/corrected", "new", wait=2, wait_s=30)
        client.retract_series("k/withdrawn", wait=2, wait_s=30)
        undone = client.set("k/undone", "new", wait=2, wait_s=30)
        client.set("k/short", "new", ttl=10)
        expect(corrected="new", undone="new", short="new")
        counts = len(in_javascript()), len(in_python())
        first.kill()
        expect(corrected="new", undone="new", local="one")
        two = survivor.set("k/local", "two")
        expect(corrected="new", undone="new", local="two")
        survivor.retract(two.id)
        expect(corrected="new", undone="new", local="one")
        Client(c.nodes[2].url).retract(undone.id)
        c.heal()
        expect(corrected="new", local="one")
        for changes, count in zip((in_javascript(), in_python()), counts, strict=True):
            assert [change for change in changes[count:] if change[1] == "old"] == []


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


LATE_LOOP = """import(process.argv[1]).then(async ({ follow, post }) => {
  const node = process.argv[2], got = [];
  const onRetracted = (id, { name, time_stamp }) => got.push([name, time_stamp > 0]);
  const loop = follow([node], { onRetracted });
  await fetch(`${node}/v1/series/k/a`, { method: "DELETE" });
  await post([node], "last");
  for await (const _ of loop) break;
  console.log(JSON.stringify(got));
})"""


def test_a_retraction_between_the_call_and_the_loop_has_its_name():
    with lone_node() as node:
        assert javascript(LATE_LOOP, MODULE, node.url) == [["k/a", True]]


FIRST_EVENT = """import(process.argv[1]).then(async ({ followValues }) => {
  const onError = (node, error) => { throw error; };
  const loop = followValues([process.argv[2]], { ...JSON.parse(process.argv[3]), onError });
  console.log(JSON.stringify(await loop.next().then(({ value }) => value.event, String)));
  await loop.return();
})"""


def test_a_token_needs_only_the_names_of_current_values(tmp_path):
    file = tmp_path / "tokens"
    file.touch(0o600)
    file.write_text(f"v1 lamp sha256:{key_of('lamp').hex()} read=home/lamp*\n")
    with run_node(private=True, tokens_file=file) as node:

        def first(**options):
            return javascript(FIRST_EVENT, MODULE, node.url, json.dumps({"token": "lamp", **options}))

        assert first(names="home/lamp") == first(names="home/lamp", prefix="home/") == "caught-up"
        assert "may not read 'home/door'" in first(names="home/door", prefix="home/lamp")


def test_a_feed_without_room_for_its_names_says_so():
    with cluster() as c:
        c.constants["api.feeds.current.NAMES_MAX"] = 4
        (node,) = c.start(1)
        node.post_batch(["x"] * 10, "k/")
        assert "follow fewer names" in javascript(FIRST_EVENT, MODULE, node.url, "{}")
