"""Watches pass retractions on if they are asked to."""

import json

import pytest
import trio

from dayfly import Client, Retraction
from dayfly.bridges.aside import Aside
from dayfly.bridges.sink import SinkRunner
from dayfly.client import ReceivedRecord
from dayfly.client.progress import Delivery
from node.delivery.failure import Failure
from node.delivery.sink import Sink
from tests.api.nodes import lone_node
from tests.dayfly.cli.receivers import receiver  # noqa: F401 - a fixture
from tests.dayfly.cli.watchers import watching
from tests.processes import cluster, wait_until
from validator.floors import floor_id, subject_of


@pytest.fixture
def node(shared_node):
    return shared_node()


def told(watch, count):
    items = [watch.next(30) for _ in range(count)]
    return [f"no {each.name or each.id}" if isinstance(each, Retraction) else each.raw for each in items]


def test_python_gets_retractions_by_id_and_by_name_only_if_it_asks(node):
    client = Client(node.url)
    value = client.set("py/a", "one")
    client.post("two", id="py/b")
    with client.watch(prefix="py/", retractions=True) as asking, client.watch(prefix="py/") as plain:
        client.retract("py/b")  # Neither watch has connected yet.
        client.retract_series("py/a")
        client.post("last", id="py/c")
        assert told(asking, 4) == ["no py/b", "no py/a", f"no {value.id}", "last"]
        assert told(plain, 1) == ["last"]


def test_a_watch_of_a_name_gets_no_retraction_of_another_name(node):
    client = Client(node.url)
    with client.watch(names="named/a", retractions=True) as watch:
        client.retract_series("named/other")
        client.retract_series("named/a")
        assert told(watch, 1) == ["no named/a"]


@pytest.mark.heavy
def test_a_checkpoint_brings_the_retractions_to_another_node():
    with cluster() as c:
        first, second = c.start(2)
        client = Client(first.url, second.url)
        with client.watch(retractions=True) as watch:
            value = client.set("news/1", "wrong", wait="all", wait_s=30)
            assert told(watch, 1) == ["wrong"]
            wait_until(lambda: watch.next(0.1) or watch.state().checkpoint, "a checkpoint has come")
            state = watch.state()
        first.kill()
        client.retract_series("news/1")
        with client.watch(resume=state, retractions=True) as watch:
            assert told(watch, 2) == ["no news/1", f"no {value.id}"]


@pytest.mark.heavy
def test_a_command_gets_what_was_retracted_while_it_was_stopped_until_it_succeeds(tmp_path):
    state, log, mended = tmp_path / "state", tmp_path / "log", tmp_path / "mended"
    script = (
        f'test -z "$DAYFLY_NAME" -o -e {mended} && echo "$DAYFLY_EVENT ${{DAYFLY_NAME:-$DAYFLY_ID}}" >> {log}'
    )
    arguments = ("--retractions", "--", "sh", "-c", script)
    with lone_node() as node:
        client = Client(node.url)
        with watching(tmp_path, state, node, *arguments) as watch:
            old = client.set("news/1", "wrong")
            wait_until(log.exists, "the command has run")
            watch.stop()
        client.retract_series("news/1")
        new = client.set("news/2", "right")
        with watching(tmp_path, state, node, *arguments) as watch:
            wait_until(lambda: new.id in log.read_text(), "the later ones pass", 60)
            mended.touch()
            wait_until(lambda: "retracted news/1\n" in log.read_text(), "the retraction is tried again", 60)
    expected = [f"record {old.id}", f"retracted {old.id}", f"record {new.id}", "retracted news/1"]
    assert log.read_text().splitlines() == expected


def test_a_webhook_and_a_pipe_get_the_event(node, tmp_path, receiver):  # noqa: F811
    options = ("--prefix", "hook/", "--retractions")
    with (
        watching(tmp_path, tmp_path / "one", node, *options, "--post", receiver.url("hook")),
        watching(tmp_path, tmp_path / "two", node, *options, "--json") as printing,
    ):
        Client(node.url).retract_series("hook/a")
        wait_until(lambda: receiver.requests and printing.out.read_text(), "both have the retraction")
        event = json.loads(receiver.requests[0][1])
        assert event | {"cursor": ""} == json.loads(printing.out.read_text()) | {"cursor": ""}
    assert (event["event"], event["name"]) == ("retracted", "hook/a")
    assert event.keys() == {"event", "id", "name", "time_stamp", "cursor"}


@pytest.mark.parametrize("name", ["a", "a" * 230], ids=["short", "long"])
async def test_the_retraction_of_a_name_ends_its_value_that_is_set_aside(name):
    value = Delivery(ReceivedRecord(name, "text", "", 1, 2, "00", 4), "", "")
    retraction = Delivery(Retraction(floor_id("*", name), time_stamp=1, name=subject_of(name)), "", "")
    aside, done = Aside(Client("127.0.0.1:1"), lambda: 1, print), []
    aside.settle(value, Failure("exit code 1"), done.append)
    aside.settle(retraction, None, done.append)
    assert done == [value, retraction]


async def test_a_retraction_overtakes_no_parallel_delivery(autojump_clock):
    arrived = []

    async def send(record):
        await trio.sleep(record.size)
        arrived.append(record)

    records = [ReceivedRecord("a", "slow", "", 1, 2, "00", 4), Retraction("a", time_stamp=1)]
    batches = [[], [Delivery(each, "", "") for each in records]]

    async def next_batch():
        return batches.pop()

    await SinkRunner(Sink(send, 4), lambda _: None, print).run(next_batch)
    assert arrived == records
