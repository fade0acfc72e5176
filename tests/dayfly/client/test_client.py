"""The Python client with real nodes: posting, reading, and following records while nodes are killed."""

import errno
import http.client
import io
import json
import os
import socket
import threading
from collections.abc import Callable
from typing import cast

import pytest
import trio

from api import HttpLimits
from dayfly.cli.options import NodeSettings
from dayfly.client import BadOption, Client, NodeRefused, NodeUnreachable, Reach, ReceivedRecord
from dayfly.client.async_client import TrioClient
from dayfly.client.request import NodeAddress, NodeResponse
from tests.api.nodes import lone_node
from tests.dayfly.commands import answering
from tests.processes import NodeProcess, cluster, free_port, wait_until

SLOW_S = HttpLimits().write_timeout_s + 15 if os.environ.get("DAYFLY_TEST_LONG") else 0.5
"""How long a client stops reading. In the long version of the test, the node disconnects it meanwhile."""

LARGE = "x" * (1 << 20)


@pytest.fixture
def node(shared_node):
    return shared_node()


def test_what_is_posted_is_found_by_id_and_in_the_listing(node: NodeProcess) -> None:
    """The Python client finds posted records by id and in a list of several pages."""
    client = Client(node.url)
    first = client.post("an ärgument", id="client/1 ?#/é")
    assert (first.result, first.size) == ("stored", 12)
    assert client.post(b"an \xc3\xa4rgument", id="client/1 ?#/é").result == "exists"
    made = client.post("no id").id
    found = client.get(made)
    assert found is not None
    assert found.raw == "no id"
    assert client.get("client/none") is None
    node.post_batch(["x"] * 2500, "pages/")
    assert [r.id for r in client.list(prefix="pages/")] == [f"pages/{i}" for i in range(2500)]


def test_a_record_can_have_a_title_and_a_short_ttl_and_be_retracted(node: NodeProcess) -> None:
    """`post` takes attributes and a lifetime, and `retract` removes a text from all nodes."""
    client = Client(f"http://127.0.0.1:{free_port()}", node.url)  # the first does not answer
    attributes = {"title": "Tür", "tags": "a,b"}
    receipt = client.post("open", id="titled", attributes=attributes, ttl=600)
    assert receipt.expires_at - receipt.time_stamp == 600_000
    (found,) = client.list(prefix="titled")
    assert found.attributes == attributes | {"ttl": "600"}
    *_, last = client.pages()
    taken = client.retract("titled", wait="all")
    assert (taken.result, taken.held, taken.reach and taken.reach.ok) == ("retracted", True, 1)
    assert client.get("titled") is None
    assert next(client.pages(since=last.next)).retracted == ["titled"]
    assert client.retract("typo").held is False


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("last", [1, 999, 1000, 1001, 2001])
def test_the_newest_records_come_in_their_order(node: NodeProcess, last: int) -> None:
    """`last` gives the newest records, oldest first, also if the client needs several requests."""
    prefix = f"last {last}/"
    node.post_batch(["x"] * 2000, prefix)
    found = Client(node.url).list(prefix=prefix, last=last)
    assert [r.id for r in found] == [f"{prefix}{i}" for i in range(max(2000 - last, 0), 2000)]


async def test_both_clients_search_all_records(node: NodeProcess) -> None:
    """Upper and lower case are the same. `search` and `last` work together."""
    node.post_batch(["the Door"] * 3, "search/")
    client = Client(node.url)
    assert [r.id for r in client.list(search="DOOR", prefix="search/")] == [f"search/{i}" for i in range(3)]
    found = TrioClient(node.url).list(search="door", last=2)
    assert [r.id async for r in found] == ["search/1", "search/2"]


@pytest.mark.also_https
def test_a_refusal_and_a_missing_node_are_different_errors(node: NodeProcess) -> None:
    """The client raises different errors for a refused request and for a node that does not answer."""
    client = Client(f"http://127.0.0.1:{free_port()}", node.url)
    client.post("one", id="refused")
    with pytest.raises(NodeRefused) as refused:
        client.post("two", id="refused")
    assert (refused.value.status, refused.value.code) == (409, "id-conflict")
    reach = client.post("one", id="refused", wait="all").reach
    assert reach == Reach(1, 1, reach.ms if reach else 0)
    nobody = Client(f"http://127.0.0.1:{free_port()}")
    with pytest.raises(NodeUnreachable):
        nobody.post("x")
    with pytest.raises(NodeUnreachable):
        next(nobody.watch())
    with pytest.raises(NodeRefused):
        next(client.watch(since="yesterday"))


CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


class BrokenResponse:
    """A response whose connection fails while it is read."""

    status = 200

    def read(self, *_: int) -> bytes:
        """Raise the error that a lost connection causes on some systems."""
        raise OSError(errno.EHOSTUNREACH, "No route to host")

    read1 = read


def read_records(response: NodeResponse) -> object:
    """Return all records of a list."""
    return list(response.items(ReceivedRecord))


@pytest.mark.parametrize("read", [NodeResponse.read, read_records])
def test_a_connection_that_breaks_while_reading_is_reported_as_unreachable(
    read: Callable[[NodeResponse], object],
) -> None:
    """Every kind of broken connection raises the same exception, and its message names the node."""
    response = NodeResponse(NodeAddress("http://a"), cast("http.client.HTTPResponse", BrokenResponse()))
    with pytest.raises(NodeUnreachable, match="http://a"):
        read(response)


@pytest.mark.parametrize("own", [ValueError("own"), OSError(errno.EPIPE, "own"), TimeoutError("own")])
def test_an_error_in_the_callers_own_code_is_not_blamed_on_the_node(own: Exception) -> None:
    """An error in the caller's code, raised while it reads a list, is not changed by the client."""
    line = json.dumps({"id": "i", "raw": "r", "signature": "", "time_stamp": 1, "expires_at": 2})
    body = f'{line[:-1]}, "digest": "", "size": 1}}\n'.encode()
    with answering(CHUNKED + b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)) as url:
        try:
            with Client(url).ask("GET", "/v1/records") as answer:
                for _ in answer.items(ReceivedRecord):
                    raise own
        except Exception as error:
            assert error is own  # noqa: PT017 - `pytest.raises` takes a single statement
        else:
            pytest.fail("no record was read")


@pytest.mark.also_https
def test_close_ends_a_watch_that_waits_in_another_thread(node: NodeProcess) -> None:
    """`close` ends a loop over a watch, even if it is waiting in another thread."""
    watch = Client(node.url).watch(since="all", prefix="closed/")
    ended = threading.Event()

    def follow() -> None:
        assert list(watch) == []
        ended.set()

    thread = threading.Thread(target=follow)
    thread.start()
    wait_until(lambda: bool(watch.state().cursors), "the watch has begun")
    watch.close()
    thread.join(10)
    assert ended.is_set()


def test_closing_a_watch_does_not_wait_for_a_node_that_is_silent_in_its_handshake() -> None:
    """A watch can be closed while a node does not answer.

    Otherwise Ctrl-C in `dayfly watch` would not work.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        watch = Client(f"https://127.0.0.1:{listener.getsockname()[1]}").watch()
        reader = threading.Thread(target=watch.wait_for_batch, daemon=True)
        reader.start()
        silent, _ = listener.accept()
        closer = threading.Thread(target=watch.close, daemon=True)
        closer.start()
        closer.join(10)
        assert not closer.is_alive()
        silent.close()
        reader.join(10)
        assert not reader.is_alive()


async def test_the_clients_define_a_check_and_report_its_runs(node: NodeProcess) -> None:
    """The trio client passes each argument on to the plain one."""
    client = TrioClient(node.wait_ready().url)
    name, options = "runs/job", {"failures": 2, "keep_output": True}
    assert (await client.define(name, "26h", **options)).result == "created"
    for _ in range(2):
        await client.expect(name, "26h", failure="first", run_id="one", run_time=1.5, exit_code=2, **options)
    assert (await client.define(name, "26h", **options)).result == "unchanged"
    with pytest.raises(BadOption, match="--failures: 'many' is not a number from 1 to 30"):
        await client.expect(name, "26h", failures="many")
    await client.report(name, failure=f"{name} failed: signal 15 (Terminated)\nsecond", signal="TERM")
    check = await client.check(name)
    assert [run.exit_code for run in check.runs] == [2, None]
    assert [run.run_time_ms for run in check.runs] == [1500, None]
    assert check.state == "failed"
    assert check.text == "runs/job failed: signal TERM"
    assert check.output == "second"
    assert [each async for each in client.checks(prefix="runs/")] == [check]


def test_a_bad_exit_code_is_a_failure_also_without_a_text(node: NodeProcess) -> None:
    client = Client(node.wait_ready().url)
    name = "exits/job"
    client.expect(name, "26h", exit_code=3)
    assert client.check(name).text == "exits/job failed: exit code 3"
    client.report(name, exit_code=0)
    assert client.check(name).state == "up"
    client.report(name, signal="TERM")
    assert client.check(name).text == "exits/job failed: signal TERM"
    client.report(name, exit_code=-9)
    assert [run.result for run in client.check(name).runs] == ["failed", "ok", "failed", "failed"]


async def test_the_trio_client_does_the_same_and_continues_after_a_cancel(node: NodeProcess) -> None:
    """A watch that resumes gets exactly the records that the first one had not returned."""
    client = TrioClient(node.url)
    for i in range(5):
        await client.post(f"raw {i}", id=f"trio/{i}")
    assert [r.id async for r in client.list(prefix="trio/")] == [f"trio/{i}" for i in range(5)]
    assert (await client.show("/v1/node"))["records"] >= 5
    got: list[str] = []
    with client.watch(since="all", prefix="trio/") as watch:
        async for record in watch:
            got.append(record.id)
            if len(got) == 3:
                break
        state = watch.state()
    with client.watch(prefix="trio/", resume=state) as watch:
        with trio.move_on_after(30) as scope:
            async with trio.open_nursery() as nursery:

                async def follow() -> None:
                    async for record in watch:
                        got.append(record.id)
                        if len(got) == 5:
                            scope.cancel()

                nursery.start_soon(follow)
        assert scope.cancelled_caught
        await client.post("after the cancel", id="trio/5")
        assert (await anext(watch)).id == "trio/5"
    with pytest.raises(StopAsyncIteration):
        await anext(watch)
    assert got == [f"trio/{i}" for i in range(5)]


class Follower:
    """Follow records in a thread that the test can pause."""

    def __init__(self, client: Client) -> None:
        self.ids: list[str] = []
        self.reading = threading.Event()
        self.reading.set()
        self.watch = client.watch(prefix="w/")
        self.thread = threading.Thread(target=self._follow)
        self.thread.start()
        wait_until(lambda: bool(self.watch.state().cursors), "the watch has begun")

    def _follow(self) -> None:
        for record in self.watch:
            self.ids.append(record.id)
            self.reading.wait()

    def wait_for(self, count: int) -> None:
        """Wait until this many different records have arrived."""
        wait_until(
            lambda: len(set(self.ids)) >= count, f"{count} records have arrived, not only {len(self.ids)}", 60
        )


async def test_a_cancelled_wait_loses_no_record(node: NodeProcess) -> None:
    """If a wait is cancelled just after a record has arrived, the next watch gets that record."""
    client = TrioClient(node.url)
    for i in range(3):
        await client.post("x", id=f"cancelled/{i}")
    with client.watch(since="all", prefix="cancelled/") as watch:
        assert (await anext(watch)).id == "cancelled/0"
        with trio.CancelScope() as scope:
            scope.cancel()
            await anext(watch)
        state = watch.state()
    with client.watch(prefix="cancelled/", resume=state) as watch, trio.fail_after(30):
        assert [(await anext(watch)).id for _ in range(2)] == ["cancelled/1", "cancelled/2"]


@pytest.mark.heavy
def test_a_watch_moves_between_nodes_and_delivers_every_record_once() -> None:
    """A watch delivers every record once, although nodes are killed and restarted meanwhile."""
    with cluster() as c:
        first, second, third = c.start(3)
        third.post("of before", "w/before")
        wait_until(lambda: first.records == 1, "the first node has the old record")
        follower = Follower(Client(first.url, second.url, third.url))
        posted: list[str] = []

        def post(node: NodeProcess, count: int, raw: str = "x") -> None:
            for _ in range(count):
                posted.append(f"w/{len(posted)}")
                node.post(raw, posted[-1])

        try:
            post(third, 50)
            follower.wait_for(50)
            first.kill()
            post(third, 50)
            follower.wait_for(100)
            first.start().wait_ready()
            follower.reading.clear()
            post(third, 20, LARGE)
            threading.Event().wait(SLOW_S)
            follower.reading.set()
            second.kill()
            post(third, 50)
            follower.wait_for(170)
            wait_until(lambda: first.records == 171, "the first node has all records")
            third.kill()
            post(first, 50)
            follower.wait_for(220)
        finally:
            follower.reading.set()
            follower.watch.close()
            follower.thread.join(20)
        assert sorted(follower.ids) == sorted(posted)


@pytest.mark.parametrize(
    ("written", "url"),
    [
        ("localhost", "http://localhost:8080"),
        ("8081", "http://127.0.0.1:8081"),
        (":8081", "http://127.0.0.1:8081"),
        ("10.0.0.7:80/", "http://10.0.0.7:80"),
        ("[::1]", "http://[::1]:8080"),
        ("[::1]:80", "http://[::1]:80"),
        ("https://dayfly.example", "https://dayfly.example"),
    ],
)
def test_a_host_or_a_port_is_enough_to_name_a_node(written: str, url: str) -> None:
    """Without `http://`, the port is 8080 as for `dayfly up`, and a number is a port on this machine."""
    assert [address.node for address in Client(written).addresses] == [url]


@pytest.mark.parametrize(
    ("written", "url"),
    [
        ("desk", "https://desk:8080"),
        ("10.0.0.7:80", "https://10.0.0.7:80"),
        ("[fd00::1]", "https://[fd00::1]:8080"),
        ("127.example", "https://127.example:8080"),
        ("localhost.example", "https://localhost.example:8080"),
        ("http://desk", "http://desk"),
        ("LocalHost", "http://LocalHost:8080"),
        ("127.0.0.2:81", "http://127.0.0.2:81"),
        ("[::1]", "http://[::1]:8080"),
        ("8081", "http://127.0.0.1:8081"),
    ],
)
@pytest.mark.parametrize(("user", "token"), [("me:secret", ""), ("", "secret")])
def test_with_a_secret_a_bare_address_means_https_except_on_loopback(written, url, user, token):
    settings = NodeSettings(written, user, token, None, named=True, only_given=True, or_demo=True)
    for client in (Client(written, user=user, token=token), settings.client()):
        assert [address.node for address in client.addresses] == [url]


def test_https_at_a_plain_port_says_what_to_write(node: NodeProcess) -> None:
    """The message is not the name of an OpenSSL error."""
    url = node.url.replace("http:", "https:")
    with pytest.raises(NodeUnreachable, match=f"^{url} does not answer in HTTPS; .* write {node.url}, "):
        Client(url).post("x")


@pytest.mark.heavy
def test_a_node_that_is_catching_up_never_denies_a_record(node, tmp_path):
    ready = Client(node.url)
    ready.post("alive", id="late/text")
    ready.send(io.BytesIO(b"bytes"), id="late/file")
    # This address accepts connections and says nothing, so the node waits for it.
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        lone_node("--join", f"127.0.0.1:{silent.getsockname()[1]}", "--join-timeout", "5m") as late,
    ):
        late.post("its own", "own")
        for path in ("/v1/records/late/text", "/v1/files/late/file", "/v1/videos/x", "/v1/blobs/" + "0" * 64):
            answer = late.ask("GET", path)
            assert (answer.status, answer.json()["code"]) == (503, "catching-up")
        assert late.ask("GET", "/videos/late/file").status == 503
        assert late.get("/v1/records/own")["raw"] == "its own"
        assert [record["id"] for record in late.get("/v1/records")["records"]] == ["own"]

        both = Client(late.url, node.url)
        assert both.get("late/text").raw == "alive"
        assert both.get("late/none") is None
        assert [record.id for record in both.list(prefix="late/")] == ["late/text", "late/file"]
        assert [file.id for file in both.files(prefix="late/")] == ["late/file"]
        both.fetch("late/file", tmp_path / "file")
        assert (tmp_path / "file").read_bytes() == b"bytes"
        with pytest.raises(NodeRefused, match="not-found"):
            both.fetch("late/none", tmp_path)
        with pytest.raises(NodeRefused, match="still copying"):
            Client(late.url, timeout_s=3).get("late/text")

        silent.close()
        assert Client(late.url).get("late/text") is None
        assert late.ask("GET", "/readyz").status == 200


@pytest.mark.heavy
def test_a_node_that_gave_up_waiting_says_so():
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        lone_node("--join", join := f"127.0.0.1:{silent.getsockname()[1]}", "--join-timeout", "0") as node,
    ):
        assert node.wait_ready().ask("GET", "/readyz").body.startswith(b"ready\nrecords may be missing")
        assert list(node.get("/v1/node")["gaps"]) == [join]
