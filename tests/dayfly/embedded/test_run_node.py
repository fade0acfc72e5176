"""`run_node` gives any program a ready node, and leaves its process as it was."""

import asyncio
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from types import SimpleNamespace

import pytest
import trio

from dayfly import AsyncClient, Client, run_node
from node.node import Node
from tests.processes import ROOT

UNTOUCHED = """
import gc, logging, os, resource, signal, sys, threading
import structlog, dayfly

def state():
    return (
        [signal.getsignal(number) for number in signal.valid_signals()], signal.set_wakeup_fd(-1),
        gc.get_threshold(), gc.get_freeze_count(), gc.isenabled(), resource.getrlimit(resource.RLIMIT_NOFILE),
        logging.root.level, list(logging.root.handlers), structlog.is_configured(), sys.excepthook,
    )

class Broken:
    name = "broken"
    def check(self, record, wall_ms):
        return {}[1] if record.raw == "boom" else dayfly.ACCEPT

gc.disable()
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
before, descriptors = state(), os.listdir("/dev/fd")
with dayfly.run_node(validators=[Broken()]) as a, dayfly.run_node(validators=[Broken()], join=a.peer):
    with dayfly.Client(a.url) as client:
        client.send("dayfly.toml")
        try:
            client.post("boom")
        except dayfly.NodeRefused as refused:
            print(refused.code)
    assert state() == before
assert state() == before
assert os.listdir("/dev/fd") == descriptors
"""


@pytest.fixture(autouse=True)
def _no_node_is_left():
    yield
    assert "dayfly node" not in [thread.name for thread in threading.enumerate()]


@pytest.mark.heavy
def test_the_process_and_the_files_of_the_user_are_left_alone(tmp_path):
    (tmp_path / "dayfly.toml").write_text("junk")
    env = {"PYTHONPATH": str(ROOT), "HOME": str(tmp_path), "TMPDIR": str(tmp_path), "DAYFLY_TTL": "junk"}
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", UNTOUCHED]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert (done.stderr, done.stdout) == ("", "invalid-record\n")
    assert [path.name for path in tmp_path.iterdir()] == ["dayfly.toml"]


@pytest.mark.heavy
def test_only_a_node_that_joins_has_the_records_and_it_has_them_at_once():
    with run_node() as first, run_node() as stranger:
        Client(first.url).post("hello", id="a", wait="all")
        with run_node(join=[first.peer]) as second:
            assert Client(second.url).get("a").raw == "hello"
        assert Client(stranger.url).get("a") is None


@pytest.mark.heavy
@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())], ids=["trio", "asyncio"])
def test_both_kinds_of_block_work_in_an_event_loop(run):
    async def main():
        with run_node() as first:
            await AsyncClient(first.url).post("hello", id="a")
            async with run_node(join=first.peer) as second:
                return await AsyncClient(second.url).get("a")

    assert run(main).raw == "hello"


async def test_a_cancelled_start_stops_the_node():
    with socket.create_server(("127.0.0.1", 0)) as silent, trio.move_on_after(0.3) as scope:
        async with run_node(join=f"127.0.0.1:{silent.getsockname()[1]}"):
            pass
    assert scope.cancelled_caught


@pytest.mark.heavy
def test_a_data_directory_serves_one_node_after_the_other(tmp_path):
    with run_node(data_dir=tmp_path, ttl=timedelta(hours=1)) as node:
        Client(node.url).post("hello", id="a")
        with pytest.raises(OSError, match=tmp_path.name), run_node(data_dir=tmp_path, ttl="1h"):
            pass
        node.stop()
        node.wait()
        with run_node(data_dir=tmp_path, ttl=3600) as again:
            assert Client(again.url).get("a").raw == "hello"


@pytest.mark.parametrize(
    ("settings", "error", "words"),
    [
        ({"ttl": "soon"}, ValueError, "ttl: .*soon"),
        ({"datadir": "x"}, TypeError, "did you mean 'data_dir'"),
        ({"write_token": True}, TypeError, "not a switch"),
        ({"write_token": ""}, ValueError, "empty"),
        ({"validator": object()}, TypeError, "write validators="),
        ({"validators": object()}, TypeError, "must be a list"),
        ({"validators": [dict]}, TypeError, "pass an instance"),
        ({"validators": [len]}, TypeError, "needs a `name`"),
        ({"validators": [SimpleNamespace(name="late", check=trio.sleep)]}, TypeError, "must not be async"),
        ({"validators": [SimpleNamespace(name="no spam", check=len)]}, ValueError, "the name 'no spam'"),
        ({"key_file": ROOT / "missing.key"}, OSError, "missing.key"),
    ],
)
def test_a_bad_setting_raises_with_the_reason(settings, error, words):
    with pytest.raises(error, match=words), run_node(**settings):
        pass


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("setting", ["http", "peer", "redis"])
def test_a_port_that_is_taken_raises(setting):
    with (
        socket.create_server(("127.0.0.1", 0)) as taken,
        pytest.raises(OSError, match=f"--{setting}"),
        run_node(**{setting: f"127.0.0.1:{taken.getsockname()[1]}"}),
    ):
        pass


def test_the_end_of_the_block_raises_the_failure_of_the_node(monkeypatch):
    monkeypatch.setattr(Node, "close", lambda node: 1 / 0)
    with pytest.RaisesGroup(ZeroDivisionError), run_node():
        pass


def test_a_timedelta_counts_with_its_days():
    with run_node(ttl=timedelta(hours=36)) as node:
        receipt = Client(node.url).post("hello")
    assert receipt.expires_at - receipt.time_stamp == 36 * 3_600_000


@pytest.mark.heavy
def test_a_forked_child_leaves_the_block_and_the_node_goes_on():
    program = """if True:
        import os, signal, sys, dayfly
        with dayfly.run_node() as node:
            if not os.fork():
                signal.alarm(30)
                sys.exit()
            print(os.wait()[1], dayfly.Client(node.url).post("x").result)
    """
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True)
    assert done.stdout == "0 stored\n", done.stderr


def test_several_threads_can_start_nodes_concurrently():
    together = threading.Barrier(4)

    def use_a_node(text):
        together.wait()
        with run_node() as node, Client(node.url) as client:
            client.post(text)
            return [record.raw for record in client.list()]

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(use_a_node, "abcd")) == [["a"], ["b"], ["c"], ["d"]]


STORE_FILES = """
import concurrent.futures, contextlib, hashlib, io, json, multiprocessing, threading, time, urllib.request
import dayfly

def store(node, name):
    head = json.dumps({"id": name, "size": len(name), "sha256": hashlib.sha256(name.encode()).hexdigest()})
    urllib.request.urlopen(f"{node.url}/v1/file-batches", f"{head}\\n{name}".encode(), timeout=60).close()
    client = dayfly.Client(node.url)
    client.send(io.BytesIO(name.encode() * 2_000_000), id=f"large-{name}")
    print(*sorted(file.id for file in client.files() if name in file.id), flush=True)

def work(name):
    with dayfly.run_node(multicast="off") as node:
        store(node, name)

def after_a_fork():
    work("first")
    child = multiprocessing.get_context("fork").Process(target=work, args=["later"])
    child.start()
    child.join(60)
    child.kill()

stored = threading.Event()

def serve(wait_for_the_end):
    with dayfly.run_node(multicast="off") as node:
        try:
            store(node, "first")
        finally:
            stored.set()
        wait_for_the_end()
        store(node, "later")

def after_the_main_thread():
    threading.Thread(target=serve, args=[threading.main_thread().join]).start()
    stored.wait()

def while_the_main_thread_waits_for_a_pool():
    def wait_until_refused():
        with contextlib.suppress(RuntimeError):
            while pool.submit(int):
                time.sleep(0.01)

    pool = concurrent.futures.ThreadPoolExecutor(1)
    pool.submit(serve, wait_until_refused).add_done_callback(lambda done: done.result())
    stored.wait()
"""


@pytest.mark.parametrize(
    "when", ["after_a_fork", "after_the_main_thread", "while_the_main_thread_waits_for_a_pool"]
)
def test_a_node_stores_files_where_a_thread_pool_stops_working(when):
    command = [sys.executable, "-c", f"{STORE_FILES}\n{when}()"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["first", "large-first", "large-later", "later"], done.stderr
