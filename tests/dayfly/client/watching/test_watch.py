"""Where a watch begins, and how it waits. Failover is in tests/system/test_subscriber_failover.py."""

import queue
import signal
import socket
import subprocess
import sys
import threading
import time
from types import SimpleNamespace

import msgspec
import pytest

from dayfly import Client, NodeRefused, NodeUnreachable, WatchState
from tests.api.nodes import lone_node
from tests.processes import ROOT, cluster, wait_until
from tests.relay import relay_to


@pytest.fixture
def node(shared_node):
    return shared_node()


def saved(state):
    return msgspec.json.decode(msgspec.json.encode(state), type=WatchState)


@pytest.mark.heavy
@pytest.mark.parametrize("clock_error_s", [0, -3600, 3600])
def test_a_watch_begins_at_the_call(node, monkeypatch, clock_error_s):
    monkeypatch.setattr(time, "time_ns", lambda: int((time.time() + clock_error_s) * 1e9))
    client = Client(node.url)
    for number in range(20):
        prefix = f"call {clock_error_s}/{number}/"
        client.post("before", id=f"{prefix}1")
        with client.watch(prefix=prefix) as watch:
            client.post("after", id=f"{prefix}2")
            assert watch.next(30).raw == "after"


@pytest.mark.heavy
@pytest.mark.parametrize("since", ["now", "all", "100ms"])
def test_the_first_state_is_a_position(node, monkeypatch, since):
    client = Client(node.url)
    prefix = f"state {since}/"
    state = saved(client.watch(since=since, prefix=prefix).state())
    node.post_batch(["x"] * 1500, prefix)
    time.sleep(0.2)
    if since == "100ms":
        # The node counts a time span back from when it reads the request, which may be seconds late.
        monkeypatch.setattr(time, "time_ns", lambda: int((time.time() + 30) * 1e9))
    state = saved(client.watch(prefix=prefix, resume=state).state())
    with client.watch(prefix=prefix, resume=state) as watch:
        assert [watch.next(30).id for _ in range(1500)] == [f"{prefix}{n}" for n in range(1500)]


@pytest.mark.also_https
def test_a_watch_goes_on_after_a_timeout_and_after_ctrl_c(node):
    with Client(node.url).watch(prefix="waits/") as watch:
        assert watch.next(0.05) is None
        watch_thread = threading.get_ident()
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        with pytest.raises(KeyboardInterrupt):  # noqa: PT012 - the signal may come before the wait
            threading.Timer(0.1, signal.pthread_kill, [watch_thread, signal.SIGINT]).start()
            next(watch)
        signal.signal(signal.SIGINT, previous)
        node.post("x", "waits/1")
        assert next(watch).id == "waits/1"
    with pytest.raises(StopIteration):
        watch.next(30)


def test_close_ends_the_wait_for_a_silent_handshake():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        watch = Client(f"https://127.0.0.1:{listener.getsockname()[1]}").watch()
        reader = threading.Thread(target=list, args=[watch], daemon=True)
        reader.start()
        with listener.accept()[0]:
            watch.close()
            reader.join(20)
            assert not reader.is_alive()


@pytest.mark.also_https
def test_a_dropped_watch_leaves_no_thread(node):
    node.post("x", "dropped/1")
    before = set(threading.enumerate())
    assert next(Client(node.url).watch(since="all", prefix="dropped/")).raw == "x"
    wait_until(lambda: set(threading.enumerate()) <= before, "the thread has ended")


@pytest.mark.heavy
def test_a_checkpoint_spares_the_replay_on_another_node():
    with cluster() as c:
        first, second = c.start(2)
        first.post_batch(["x" * 1000] * 1000, "old/")
        c.wait_equal(1000)
        with Client(first.url).watch(since="all") as watch:
            assert len({watch.next(30).id for _ in range(1000)}) == 1000
            checkpoints = {""}
            while len(checkpoints) < 4:  # A checkpoint does not cover the last two seconds.
                first.post("A quiet node makes few checkpoints.", f"other/{time.monotonic()}")
                assert watch.next(30)
                assert watch.next(0.2) is None
                checkpoints.add(watch.state().checkpoint)
        assert watch.position().checkpoint == watch.state().checkpoint
        first.kill()
        second.post("x", "new")
        with relay_to(second.port) as relay, Client(relay.url).watch(resume=saved(watch.state())) as resumed:
            assert resumed.next(30).id == "new"
            assert relay.passed < 100_000


def test_ctrl_c_while_the_thread_starts_makes_no_second_reader(node, monkeypatch):
    starting = []

    def interrupted(thread):
        starting.append(thread)
        raise KeyboardInterrupt

    with Client(node.url).watch(prefix="starts/") as watch:
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", interrupted)
            with pytest.raises(KeyboardInterrupt):
                next(watch)
        assert watch.next(0) is None
        starting[0].start()
        for _ in range(20):
            assert watch.next(0) is None
        node.post("x", "starts/1")
        assert watch.next(30).id == "starts/1"


def test_a_watch_waits_in_queues_that_were_patched_after_the_import(node, monkeypatch):
    """gevent does that under `gunicorn --preload`, and a wait in the original would stop all greenlets."""
    waiters = set()

    class Patched(queue.SimpleQueue):
        def get(self, **options):
            waiters.add(threading.current_thread().name)
            return super().get(**options)

    with Client(node.url).watch(prefix="patched/") as watch:
        monkeypatch.setattr(queue, "SimpleQueue", Patched)
        expected = {"dayfly watch", threading.current_thread().name}
        wait_until(lambda: watch.next(0) is None and waiters >= expected, "both threads have waited")


@pytest.mark.heavy
@pytest.mark.also_https
def test_after_a_fork_each_process_gets_all_records(node):
    program = """if True:
        import os, sys
        from dayfly import Client
        client = Client(sys.argv[1])
        client.post("before", id="fork/1")
        watch = client.watch(since="all", prefix="fork/")
        values = client.watch_values("fork/")
        next(watch), values.first_pass()
        if os.fork():
            os.wait()
        else:
            client.post("after", id="fork/2")
        print(watch.next(15).raw, values.next(15)[1].raw, flush=True)
        os._exit(0)
    """
    done = subprocess.run([sys.executable, "-c", program, node.url], cwd=ROOT, capture_output=True, text=True)
    assert done.stdout == "after after\n" * 2, done.stderr


def test_a_fork_during_a_wait_is_an_error_that_names_the_fix(monkeypatch):
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        Client(str(silent.getsockname()[1])).watch() as watch,
    ):
        assert watch.next(0) is None
        monkeypatch.setattr("dayfly.client.watching.prefetch.os", SimpleNamespace(getpid=lambda: -1))
        with pytest.raises(RuntimeError, match="after the fork"):
            watch.next(5)
        monkeypatch.undo()


def test_report_is_called_in_the_thread_that_reads_the_watch(node):
    """A callback may use what belongs to the program's thread, such as an SQLite connection."""
    node.post("x", "report/1")
    calls = []

    def report(sentence):
        calls.append((threading.current_thread(), watch.is_silent))

    def cut_again():
        if not calls:
            relay.cut_at(0, cut_again)

    with relay_to(node.port) as relay, Client(relay.url).watch(since="all", prefix="report/") as watch:
        watch.report = report
        assert watch.next(30).id == "report/1"
        cut_again()
        node.post("x", "report/2")
        assert watch.next(30).id == "report/2"
    assert calls == [(threading.current_thread(), True), (threading.current_thread(), False)]


@pytest.mark.heavy
def test_watches_outlive_an_outage_at_their_start():
    with lone_node() as late:
        late.kill()
        client = Client(late.url)
        raising = client.watch()
        waiting = client.watch(wait_for_node=True)
        values = client.watch_values(wait_for_node=True)
        with raising, waiting, values:
            for _ in range(2):
                with pytest.raises(NodeUnreachable):
                    raising.next(30)
                assert raising.is_silent
            wait_until(lambda: waiting.next(0) is None and waiting.is_silent, "the watch knows of the outage")
            with pytest.raises(TimeoutError):
                values.first_pass(0.1)
            late.start().wait_ready().post("x", "first")
            assert raising.next(30).id == waiting.next(30).id == "first"
            assert "first" in values.first_pass(30) or values.next(30)[0] == "first"
            assert not any(each.is_silent for each in (raising, waiting, values))


@pytest.mark.heavy
def test_a_watch_goes_on_once_its_token_is_right(tmp_path):
    token = "t" * 32
    file = tmp_path / "token"
    file.touch(0o600)
    file.write_text("revoked")
    with (
        lone_node("--read-token", "r" * 32, "--write-token", token) as closed,
        Client(closed.url, token=f"file:{file}").watch() as watch,
    ):
        with pytest.raises(NodeRefused):
            watch.next(30)
        assert watch.is_silent
        Client(closed.url, token=token).post("meanwhile")
        file.write_text(token)
        assert watch.next(30).raw == "meanwhile"
        assert not watch.is_silent


@pytest.mark.heavy
def test_a_position_is_small_and_skips_nothing(node):
    client = Client(node.url)
    position = client.watch(prefix="small/").position()
    node.post_batch(["x"] * 1500, "small/")
    ids = []
    for count in (0, 1, 999, 500):
        with client.watch(prefix="small/", resume=saved(position)) as watch:
            ids += [watch.next(30).id for _ in range(count)]
            position = watch.position()
        assert len(msgspec.json.encode(position)) < 2000
    assert ids == [f"small/{number}" for number in range(1500)]
