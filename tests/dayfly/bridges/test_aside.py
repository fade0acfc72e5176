"""A record that a sink refuses is set aside, and tried again while it lives."""

import gc
import weakref
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from dayfly import Client, NodeRefused, NodeUnreachable, ReceivedRecord, Retraction
from dayfly.bridges.aside import Aside, Unsendable
from dayfly.bridges.name_line import name_of
from dayfly.bridges.sink import BatchRunner, BatchSink, SinkRunner
from dayfly.client.progress import Delivery, Progress, Seen
from node.delivery.failure import Failure
from node.delivery.sink import Sink
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND
from tests.processes import wait_until
from tests.programs import hook, running

REFUSED = Failure("403", final=True)


class World:
    """Stands for the node and the receiver. `answer(record)` is the receiver's, and `tries` has its log."""

    def __init__(self, answer, takes_s=0):
        self.answer, self.takes_s = answer, takes_s
        self.records, self.retracted, self.tries, self.done, self.said = {}, set(), [], [], []
        self.arrived = []
        self.is_down = False
        self.wall_ms = 0
        self._feed, self._unread = trio.open_memory_channel(10_000)

    def post(self, id, *, is_fed=True, **attributes):
        number = len(self.records)
        record = ReceivedRecord(id, f"text of {id}", "", number, 10**6, f"{number:08}", 1, "", attributes)
        self.records[id] = record
        if is_fed:
            self.feed(id)

    def feed(self, id):
        self._feed.send_nowait([Delivery(self.records[id], "", "")])

    def retract(self, id, name=""):
        self.records[f"retraction of {id}"] = Retraction(id, time_stamp=len(self.records), name=name)
        self.feed(f"retraction of {id}")

    def newest(self, name):
        if self.is_down:
            raise NodeUnreachable("down")
        living = [each for each in self.records.values() if each.id not in self.retracted]
        return next((each for each in reversed(living) if name_of(each) == name), None)

    @contextmanager
    def ask(self, method, path):
        if self.is_down:
            raise NodeUnreachable("down")
        id = path.rpartition("/")[2]
        if id in self.retracted or id not in self.records:
            error = NodeRefused.__new__(NodeRefused)
            error.code = "retracted" if id in self.retracted else "not-found"
            raise error
        yield SimpleNamespace(decode=lambda kind: self.records[id])

    async def send(self, record):
        assert isinstance(record, Retraction) or record.raw == f"text of {record.id}"
        self.tries.append((record.id, trio.current_time()))
        await trio.sleep(self.takes_s)
        if (failure := self.answer(record)) is None:
            self.arrived.append(record.id)
        return failure

    async def send_batch(self, records):
        return [await self.send(record) for record in records]

    def start(self, nursery, *, batches=False, only_current=False, parallel=1):
        aside = Aside(self, lambda: self.wall_ms, self.said.append, only_current=only_current)
        callbacks = lambda delivery: self.done.append(delivery.record.id), lambda *_: None
        if batches:
            self.runner = BatchRunner(BatchSink(self.send_batch, 10), *callbacks, aside)
        else:
            self.runner = SinkRunner(Sink(self.send, parallel), *callbacks, aside)
        nursery.start_soon(self.runner.run, self._unread.receive)

    def times(self, id):
        return [at for tried, at in self.tries if tried == id]


@pytest.fixture
def autojump_clock(autojump_clock, monkeypatch):
    """The clock would jump while a thread runs, so the node is asked without one."""

    async def run_sync(call, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return call(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    return autojump_clock


both_runners = pytest.mark.parametrize("batches", [False, True])


@both_runners
async def test_the_oldest_goes_first_and_the_pause_doubles_to_ten_minutes(autojump_clock, nursery, batches):
    world = World(lambda record: None if record.id == "good" or trio.current_time() > 2000 else REFUSED)
    world.start(nursery, batches=batches)
    for id in ("a", "b", "good", "c"):
        world.post(id)
    await trio.sleep(2000)
    assert world.done == ["good"]
    await trio.sleep(5000)
    assert world.done == ["good", "a", "b", "c"]
    assert world.times("a") == [0, 1, 3, 7, 15, 31, 63, 127, 255, 511, 1023, 1623, 2223]
    world.answer = lambda record: REFUSED
    world.post("later")
    await trio.sleep(2)
    assert world.times("later") == [7000, 7001]


async def test_a_receiver_that_is_mended_within_a_round_gets_the_oldest_next(autojump_clock, nursery):
    answers = iter([REFUSED] * 6)
    world = World(lambda record: next(answers, None))
    world.start(nursery)
    for id in "abcd":
        world.post(id)
    await trio.sleep(1.5)
    assert world.done == ["c", "a", "b", "d"]


async def test_a_backlog_of_failing_records_holds_up_no_other(autojump_clock, nursery):
    world = World(lambda record: None if record.id == "good" else Failure("exit code 1"))
    world.start(nursery)
    for id in (*map(str, range(2000)), "good"):
        world.post(id)
    await trio.sleep(7.5)
    assert (world.done, world.times("0"), world.times("1")) == (["good"], [0, 1, 3, 7], [7])


async def test_slow_failures_leave_new_records_half_of_the_time(autojump_clock, nursery):
    world = World(lambda record: REFUSED, takes_s=30)
    world.start(nursery)
    for number in range(20):
        world.post(str(number))
    await trio.sleep(2000)
    world.tries.clear()
    await trio.sleep(600)
    assert 5 <= len(world.tries) <= 10


@both_runners
@pytest.mark.parametrize("attributes", [{}, {"ends": "delete"}])
async def test_a_value_ends_when_a_later_one_is_delivered(autojump_clock, nursery, batches, attributes):
    world = World(lambda record: REFUSED if record.id == "old" else None)
    world.start(nursery, batches=batches)
    world.post("old", series="lamp")
    await trio.sleep(0.5)
    world.post("new", series="lamp", **attributes)
    await trio.sleep(100)
    assert world.tries == [("old", 0), ("old", 0.5), ("new", 0.5)]
    assert world.done == ["old", "new"]
    assert world.said[0] == "old: its name has a later value; the record is skipped"


async def test_a_later_value_that_only_the_node_has_ends_none(autojump_clock, nursery):
    answers = iter([REFUSED])
    world = World(lambda record: next(answers, None))
    world.start(nursery)
    world.post("old", series="lamp")
    world.post("new", series="lamp", is_fed=False)
    await trio.sleep(100)
    assert world.arrived == ["old"]


async def test_a_value_that_came_after_a_later_one_is_not_tried_again(autojump_clock, nursery):
    world = World(lambda record: REFUSED if record.id == "old" else None)
    world.start(nursery)
    world.post("old", series="lamp", is_fed=False)
    world.post("new", series="lamp")
    world.feed("old")
    await trio.sleep(100)
    assert (world.times("old"), world.done) == ([0], ["new", "old"])


async def set_twice_a_second(world, count, *names):
    for number in range(count):
        for name in names:
            world.post(f"{name}{number}", series=name)
        await trio.sleep(0.5)


def ids(name, count, but=()):
    return [f"{name}{number}" for number in range(count) if f"{name}{number}" not in but]


@both_runners
@pytest.mark.parametrize("failure", [REFUSED, Failure("500")], ids=["403", "500"])
@pytest.mark.parametrize("bad", [(), ("t6",), ("t20",), ("t6", "t7", "t8", "t30", "t31")], ids=str)
@pytest.mark.parametrize("end_s", [5.3, 23.1, 23.4, 52.8])
async def test_a_short_failure_costs_no_value(autojump_clock, nursery, batches, failure, bad, end_s):
    """The `bad` values always fail. The first of the outage is t6."""
    world = World(
        lambda record: failure if 3 <= trio.current_time() < end_s or record.id in bad else None, 0.01
    )
    world.start(nursery, batches=batches)
    await set_twice_a_second(world, 120, "t")
    await trio.sleep(100)
    assert (world.arrived, world.done) == (ids("t", 120, but=bad), ids("t", 120))
    assert len(world.tries) < 400


@pytest.mark.parametrize(("minutes", "lost_max"), [(1, 1), (2, 4), (3, 16)])
async def test_a_recovery_at_the_worst_moment_costs_few_values(autojump_clock, nursery, minutes, lost_max):
    """If the receiver recovered just at the try of a value, that would end all values before it."""
    world = World(lambda record: REFUSED, 0.01)
    world.start(nursery)
    await set_twice_a_second(world, 120 * minutes - 1, "t")
    assert {id for id, _ in world.tries} == set(ids("t", lost_max + 1))


async def test_a_good_value_passes_a_long_run_of_bad_ones(autojump_clock, nursery):
    world = World(lambda record: None if record.id == "t100" else REFUSED, 0.01)
    world.start(nursery)
    await set_twice_a_second(world, 101, "t")
    await trio.sleep(600)
    assert (world.arrived, world.done) == (["t100"], ids("t", 101))


async def test_a_line_needs_no_new_value_to_be_tried(autojump_clock, nursery):
    world = World(lambda record: REFUSED if trio.current_time() < 3000 else None, 0.01)
    world.start(nursery)
    await set_twice_a_second(world, 10, "t")
    await trio.sleep(3600)
    assert world.arrived == ids("t", 10)


@pytest.mark.parametrize("takes_s", [0.01, 0.2])
async def test_a_line_that_waits_or_drains_holds_up_no_other_name(autojump_clock, nursery, takes_s):
    world = World(
        lambda record: REFUSED if record.id[0] == "t" and trio.current_time() < 20.3 else None, takes_s
    )
    world.start(nursery)
    await set_twice_a_second(world, 100, "t", "u")
    await trio.sleep(100)
    assert sorted(world.arrived, key=lambda id: id[0]) == ids("t", 100) + ids("u", 100)
    assert max(world.times(f"u{number}")[0] - number / 2 for number in range(100)) < 5 * takes_s


async def test_a_line_drains_beside_one_that_fails_slowly(autojump_clock, nursery):
    async def send(record):
        await trio.sleep(1 if record.id[0] == "t" else 0)
        return await plain_send(record)

    world = World(lambda record: REFUSED if record.id[0] == "t" or trio.current_time() < 20 else None, 0.01)
    plain_send, world.send = world.send, send
    world.start(nursery)
    await set_twice_a_second(world, 80, "t", "u")
    await trio.sleep(3)
    assert world.arrived == ids("u", 80)


async def test_lines_drain_side_by_side_as_far_as_the_sink_allows(autojump_clock, nursery):
    world = World(lambda record: REFUSED if trio.current_time() < 10 else None, takes_s=0.8)
    world.start(nursery, parallel=8)
    await set_twice_a_second(world, 20, *"abcd")
    await trio.sleep(40)
    assert len(world.done) == 80


@pytest.mark.parametrize(
    ("id", "name", "later"), [("a", "", "a"), ("floor", "lamp", "b")], ids=["id", "name"]
)
async def test_a_retraction_ends_when_a_later_record_is_delivered(autojump_clock, nursery, id, name, later):
    world = World(lambda record: REFUSED if isinstance(record, Retraction) else None)
    world.start(nursery)
    world.retract(id, name)
    world.post("other", series="door")
    await trio.sleep(100)
    assert world.done == ["other"]
    world.post(later, series="lamp")
    await trio.sleep(1)
    assert world.done == ["other", id, later]
    world.tries.clear()
    await trio.sleep(1000)
    assert world.tries == []


@both_runners
async def test_a_stop_ends_the_wait_of_a_line(autojump_clock, batches):
    world = World(lambda record: REFUSED)
    async with trio.open_nursery() as nursery:
        world.start(nursery, batches=batches)
        await set_twice_a_second(world, 20, "t")
        world.runner.stop()
    assert (world.done, trio.current_time()) == ([], 10)


async def test_an_alarm_outlives_a_value_that_was_posted_before_it_rang(autojump_clock, nursery):
    answers = iter([REFUSED])
    world = World(lambda record: next(answers, None))
    world.start(nursery)
    world.post("report", is_fed=False)
    world.post("size", series="backup", is_fed=False)
    world.post("alarm", series="backup", planned="0")  # An alarm ranks by the time of the last report.
    world.feed("size")
    await trio.sleep(100)
    assert (world.times("alarm"), world.done) == ([0, 1], ["size", "alarm"])


async def test_a_slow_answer_of_the_node_brings_back_no_retracted_value(autojump_clock, nursery, monkeypatch):
    async def run_sync(call, *arguments, **_):
        answer = call(*arguments)
        await trio.sleep(10)
        return answer

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    answers = iter([REFUSED])
    world = World(lambda record: next(answers, None))
    world.start(nursery, only_current=True)
    world.post("old", series="lamp", is_fed=False)
    world.post("new", series="lamp")
    await trio.sleep(5)
    world.retracted.add("new")
    world.feed("old")
    await trio.sleep(100)
    assert [id for id, _ in world.tries] == ["new", "old"]


async def test_a_record_is_given_up_only_when_it_has_ended(autojump_clock, nursery):
    world = World(lambda record: Unsendable("a file") if record.id == "file" else REFUSED)
    world.start(nursery)
    for id in ("file", "retracted", "unknown", "replaced"):
        world.post(id)
    await trio.sleep(0.5)
    world.is_down = True
    world.retracted.add("retracted")
    world.records["replaced"] = replace(world.records["replaced"], digest="00")
    del world.records["unknown"]
    await trio.sleep(100)
    assert world.done == ["file"]
    world.is_down = False
    await trio.sleep(1000)
    assert world.done == ["file", "retracted", "replaced"]
    world.wall_ms = 10**6
    await trio.sleep(1000)
    assert (world.done[3:], len(world.tries)) == (["unknown"], 4)


async def test_an_unreachable_receiver_keeps_the_order(autojump_clock, nursery):
    answers = iter([REFUSED, *[Failure("521", unreachable=True)] * 8])
    world = World(lambda record: next(answers, None))
    world.start(nursery)
    world.post("first")
    await trio.sleep(2)
    world.post("second")
    await trio.sleep(1000)
    assert (world.done, len(world.times("second"))) == (["first", "second"], 1)


async def test_a_long_outage_within_a_round_is_not_waited_for_twice(autojump_clock, nursery):
    def answer(record):
        if 1 <= trio.current_time() < 20_000:
            return Failure("521", unreachable=True)
        return REFUSED if record.id == "bad" or trio.current_time() < 1 else None

    world = World(answer)
    world.start(nursery)
    world.post("bad")
    world.post("good")
    await trio.sleep(20_700)
    assert world.done == ["good"]


@both_runners
async def test_a_stop_finishes_the_running_try_and_begins_no_other(autojump_clock, batches):
    world = World(lambda record: REFUSED)
    async with trio.open_nursery() as nursery:
        world.start(nursery, batches=batches)
        world.post("a")
        world.post("b")
        await trio.sleep(0.5)
        world.answer, world.takes_s = lambda record: None, 2
        await trio.sleep(1)
        world.runner.stop()
    assert (world.done, trio.current_time()) == (["a"], 3)


def test_the_state_waits_for_a_record_aside_and_keeps_no_text():
    class Traced(Delivery):
        """Unlike its base, it allows weak references."""

    def begun(id):
        delivery = Traced(ReceivedRecord(id, "text", "", 0, 1, "00", 4), "node", f"after {id}")
        progress.begin(delivery)
        return delivery

    progress = Progress(None)
    progress.done(begun("first"))
    aside, later = begun("aside"), begun("later")
    whole = aside.record
    assert aside.drop_text().raw == ""
    progress.done(later)
    later = weakref.ref(later)
    gc.collect()
    assert (later(), progress.state().cursors) == (None, {"node": "after first"})
    progress.done(aside)
    assert progress.state().cursors == {"node": "after later"}
    seen = Seen()
    seen.restore(progress.state().seen)
    assert not seen.add(whole)


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


@pytest.mark.heavy
def test_a_command_gets_what_it_has_failed_on_also_after_a_restart(node, tmp_path):
    client = Client(node.url)
    client.post("one", id="jobs/1")
    client.set("jobs/mode", "old")
    client.post("withdrawn", id="jobs/2")
    client.set("jobs/mode", "new")
    client.post("three", id="jobs/3")
    client.post("easy", id="jobs/4")
    notes, up = tmp_path / "notes", tmp_path / "up"
    notes.touch()
    work = 'text=$(cat); [ -e "$1" -o "$text" = easy ] && echo "$text" >> "$0"'
    options = ("--node", node.url, "--prefix", "jobs/", "--since", "all", "--state", tmp_path / "state")
    watch = (*COMMAND, "watch", *options, "--", "sh", "-c", work, notes, up)
    with running(*watch) as first:
        wait_until(notes.read_text, "a later record passes")
        client.retract("jobs/2")
        first.wait_for("jobs/2: it was retracted meanwhile; the record is skipped")
        first.process.terminate()
        first.wait_for("4 set aside and not delivered; the next start tries again")
    up.touch()
    with running(*watch):
        wait_until(lambda: "three" in notes.read_text(), "the rest is worked on")
    assert notes.read_text().split() == ["easy", "one", "old", "new", "three"]


@pytest.mark.parametrize(
    ("statuses", "arrived"), [((403, 400, 403), "0 1 2 0 1 2"), ((521, 530), "0 0 0 1 2")]
)
def test_a_webhook_gets_what_it_has_refused(node, statuses, arrived):
    prefix = f"door{statuses[0]}/"
    for number in "012":
        node.post(number, prefix + number)
    with hook(*statuses) as (url, requests):
        options = ("--node", node.url, "--prefix", prefix, "--since", "all", "--plain", "--post", url)
        with running(*COMMAND, "watch", *options):
            wait_until(lambda: len(requests) == len(arrived.split()), "all have arrived")
    assert [body.decode() for _, body in requests] == arrived.split()


def test_a_webhook_that_is_down_is_not_sent_what_was_retracted_meanwhile(node):
    client = Client(node.url)
    for text in ("stuck", "behind", "kept"):
        client.post(text, id=f"vault/{text}")
    with hook(*[503] * 1000) as (url, requests):
        options = ("--node", node.url, "--prefix", "vault/", "--since", "all", "--plain", "--post", url)
        with running(*COMMAND, "watch", *options):
            wait_until(lambda: bool(requests), "the first record is tried")
            client.retract("vault/behind")
            client.retract("vault/stuck")
            wait_until(lambda: requests[-1][1] == b"kept", "the last record is tried")
    assert {body for _, body in requests} == {b"stuck", b"kept"}


def test_a_later_try_has_the_body_of_the_first(node):
    node.post("open", "gate/1")
    with hook(403) as (url, requests):
        options = ("--node", node.url, "--prefix", "gate/", "--since", "all", "--post", url)
        with running(*COMMAND, "watch", *options):
            wait_until(lambda: len(requests) == 2, "it is tried again")
    assert requests[1][1] == requests[0][1]


def test_a_device_ends_on_the_current_value(node):
    Client(node.url).set("home/lamp", "on")
    with hook(403) as (url, requests):
        options = ("--node", node.url, "--name", "home/lamp", "--current", "--plain", "--post", url)
        with running(*COMMAND, "watch", *options) as watch:
            watch.wait_for("delivered 1 of the records that were set aside; 0 left")
    assert [body for _, body in requests] == [b"on", b"on"]
