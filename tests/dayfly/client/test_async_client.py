"""`AsyncClient` under asyncio and under trio."""

import asyncio
import contextvars
import gc
import inspect
import io
import socket
import subprocess
import sys
import threading
import typing
from contextlib import ExitStack, suppress
from unittest import mock

import pytest
import trio

import dayfly
from dayfly import AsyncClient, Client, NodeRefused
from dayfly.client import event_loop
from tests.api.nodes import lone_node
from tests.dayfly.client.mock_node import mock_node
from tests.processes import ROOT, free_port, wait_until


class Asyncio:
    to_thread = asyncio.to_thread

    def run(main):
        asyncio.run(main())

    async def within(seconds, call):
        with suppress(TimeoutError):
            return await asyncio.wait_for(call(), seconds)

    async def cancel_when(condition, call):
        task = asyncio.create_task(call())
        await asyncio.to_thread(wait_until, condition, "the call is under way")
        task.cancel()
        await asyncio.wait([task])

    async def together(*calls):
        await asyncio.gather(*(call() for call in calls))


class Trio:
    to_thread = trio.to_thread.run_sync
    run = trio.run

    async def within(seconds, call):
        with trio.move_on_after(seconds):
            return await call()

    async def cancel_when(condition, call):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(call)
            await trio.to_thread.run_sync(wait_until, condition, "the call is under way")
            nursery.cancel_scope.cancel()

    async def together(*calls):
        async with trio.open_nursery() as nursery:
            for call in calls:
                nursery.start_soon(call)


both = pytest.mark.parametrize("loop", [Asyncio, Trio])


@pytest.fixture
def node():
    with lone_node() as node:
        yield node


def test_the_type_hints_of_all_public_methods_can_be_resolved():
    classes = filter(inspect.isclass, (getattr(dayfly, name) for name in dayfly.__all__))
    hints = {
        method: typing.get_type_hints(method)
        for each in classes
        for name, method in inspect.getmembers(each, inspect.isfunction)
        if name == "__init__" or not name.startswith("_")
    }
    assert hints[Client.watch]["return"] is dayfly.Watch


def test_it_has_the_methods_and_arguments_of_the_blocking_client():
    for name, method in inspect.getmembers(Client, inspect.isfunction):
        if not name.startswith(("_", "ask", "pages")):
            assert (
                inspect.signature(getattr(AsyncClient, name)).parameters
                == inspect.signature(method, eval_str=True).parameters
            )


def test_its_methods_do_not_unwrap_to_blocking_ones():
    """`Mock(spec=AsyncClient)` unwraps each method to see whether it is awaitable."""
    assert inspect.iscoroutinefunction(inspect.unwrap(AsyncClient.post))
    assert typing.get_type_hints(AsyncClient.files) == typing.get_type_hints(Client.files)


def test_each_method_calls_a_patch_of_its_blocking_form():
    client = AsyncClient(str(free_port()))
    for name, method in inspect.getmembers(client, inspect.iscoroutinefunction):
        if not name.startswith(("_", "aclose")):
            with mock.patch.object(Client, name, return_value=name):
                assert asyncio.run(method("x")) == name


FIRST_IMPORT = """
import asyncio
from unittest import mock

def get(self, id) -> "ImportedOnlyForTypeCheckers":
    return id

with mock.patch("dayfly.Client.post", return_value="patched"), mock.patch("dayfly.Client.get", get):
    from dayfly import AsyncClient

    assert asyncio.run(AsyncClient("1").post("x")) == "patched"
    assert asyncio.run(AsyncClient("1").get("x")) == "x"
"""


@pytest.mark.heavy
def test_it_can_first_be_imported_while_the_blocking_client_is_patched():
    subprocess.run([sys.executable, "-c", FIRST_IMPORT], cwd=ROOT, check=True)


@both
def test_a_task_that_on_progress_starts_outlives_the_transfer(loop, monkeypatch):
    monkeypatch.setattr(Client, "send", lambda *_, on_progress, **__: on_progress(None))
    contexts = []  # A new task gets a copy of the context, and passes it to its threads.

    async def main():
        await AsyncClient(server.url).send(
            "f", on_progress=lambda _: contexts.append(contextvars.copy_context())
        )

    with mock_node() as server:
        loop.run(main)
        assert contexts[0].run(Client(server.url).show, "/") == {}


@pytest.mark.heavy
@both
def test_results_errors_and_progress_reach_the_loop(node, loop):
    async def main():
        async with AsyncClient(node.url) as client, client.watch_values("flags/") as values:
            assert (await client.post("x", id="1", prefix="a/")).id == "a/1"
            assert [record.id async for record in client.list()] == ["a/1"]
            with pytest.raises(NodeRefused, match="id-conflict"):
                await client.post("y", id="a/1")
            assert (await client.post("x", wait="all")).reach.ok == 1
            threads = set()
            await client.send(
                io.BytesIO(b"x"), id="f", on_progress=lambda _: threads.add(threading.get_ident())
            )
            assert threads == {threading.get_ident()}
            assert not values.is_first_pass_done
            assert await values.first_pass(30) == {}
            assert values.is_first_pass_done
            await client.set("flags/dark", "on")
            assert await anext(values) == ("flags/dark", await client.newest("flags/dark"))

        with AsyncClient(node.url) as client, client.watch(since="all", prefix="a/") as watch:
            assert (await anext(watch)).id == "a/1"
            assert not watch.is_silent
            position = watch.position()
            await client.post("z", id="a/2")
            with client.watch(prefix="a/", resume=position) as resumed:
                # A position may repeat a record, but misses none.
                record = await anext(resumed)
                if record.id == "a/1":
                    record = await anext(resumed)
                assert record.id == "a/2"

    loop.run(main)


@pytest.mark.heavy
@both
def test_cancelled_waits_lose_no_record(node, loop):
    async def main():
        client = AsyncClient(node.url)
        got = []

        async def post():
            for number in range(100):
                await client.post(str(number))

        async def read():
            while "99" not in got:
                if record := await loop.within(0.001, watch.next):
                    got.append(record.raw)

        with client.watch() as watch:
            assert await watch.next(0.01) is None
            assert await loop.within(0.01, watch.next) is None
            await loop.together(post, read)
        assert got == [str(number) for number in range(100)]

    loop.run(main)


@pytest.mark.heavy
@both
def test_a_cancelled_upload_stops(node, loop):
    cancelled = threading.Event()
    released = threading.Event()

    class Source(io.BytesIO):
        def read(self, size=-1):
            cancelled.wait()
            return super().read(size)

        def __del__(self):
            released.set()

    async def main():
        client = AsyncClient(node.url)
        assert await loop.within(0.1, lambda: client.send(Source(b"x" * 5_000_000), id="f")) is None
        cancelled.set()
        await loop.to_thread(
            wait_until, lambda: gc.collect() >= 0 and released.is_set(), "the thread is done"
        )
        assert await client.files() == []

    loop.run(main)


@pytest.mark.heavy
@both
def test_a_hundred_watches_starve_nobody(node, loop):
    async def main():
        client = AsyncClient(node.url)
        got = []

        async def read():
            got.append((await watches.pop().next(60)).raw)

        async def post():
            await loop.to_thread(wait_until, lambda: all(w.state().cursors for w in every), "all have begun")
            await client.post("to all")

        with ExitStack() as stack:
            every = [stack.enter_context(client.watch()) for _ in range(100)]
            watches = every.copy()
            await loop.together(*[read] * 100, post)
        assert got == ["to all"] * 100

    loop.run(main)


@pytest.mark.heavy
@both
def test_a_cancelled_call_resets_its_connection_and_is_not_sent_on(loop, monkeypatch, caplog):
    # Only the cancellation ends the wait.
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 3600)
    accepted = []

    def has_arrived():
        accepted.append(stack.enter_context(silent.accept()[0]))
        return accepted[0].recv(65536)

    async def main():
        port = silent.getsockname()[1]
        client = AsyncClient(str(port), second.url, timeout_s=3600)
        await loop.cancel_when(has_arrived, lambda: client.show("/cancelled"))
        await loop.to_thread(
            wait_until, lambda: f"{port} has failed" in caplog.text, "the probe has finished", 30
        )
        await client.show("/next")

    with socket.create_server(("127.0.0.1", 0)) as silent, mock_node() as second, ExitStack() as stack:
        loop.run(main)
        accepted[0].settimeout(30)
        with pytest.raises(ConnectionResetError):
            accepted[0].recv(1)
    assert [path for path, _ in second.requests] == ["/next"]


def test_under_asyncio_a_cancelled_call_counts_until_its_thread_ends(monkeypatch):
    monkeypatch.setattr(event_loop, "CALLS_MAX", 1)
    started = threading.Event()
    may_end = threading.Event()

    def block():
        started.set()
        may_end.wait(60)

    async def main():
        await Asyncio.cancel_when(started.is_set, lambda: event_loop.in_thread(block))
        asyncio.get_running_loop().call_later(0.2, may_end.set)
        assert await event_loop.in_thread(may_end.is_set)

    asyncio.run(main())
