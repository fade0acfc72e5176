"""The fast path, a short cut around Quart for small posts to the busiest routes.

These tests check which requests take it, and that all limits hold there too.
"""

import json
import socket
from contextlib import ExitStack, suppress
from itertools import product

import h11
import pytest
import structlog.testing
import trio

from api.http.connection import FAST_WAIT_S
from api.http.fast_path import FAST_BYTES_MAX, parse_post
from api.http.limits import HttpLimits
from api.http.reply import Reply, media_type
from api.http.server import accept_clients, listen_for_clients
from api.http.state import ServerState
from tests.api.nodes import lone_node
from tests.api.rawhttp import GET, PATIENCE_S, RawClient, eventually, post, running
from tests.api.small_apps import PlainApp, QuartApp
from validator import sign

LARGE = b"x" * (8 << 20)
"""More than a socket accepts in one write."""

CHUNKED = (
    b"POST /echo HTTP/1.1\r\nHost: 127.0.0.1\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"
)
HELLO = post(b"hello")


class Fast:
    """Handlers for the fast path that remember the bodies they got."""

    def __init__(self) -> None:
        self.bodies: list[bytes] = []
        self.gate = trio.Event()
        self.routes = {b"/echo": self.echo, b"/boom": self.boom, b"/wait": self.wait, b"/large": self.large}

    async def echo(self, body: bytes, content_type: str) -> Reply:
        """Return the body as the answer."""
        self.bodies.append(body)
        return Reply(200, {"content-type": content_type or "none"}, body)

    async def boom(self, body: bytes, content_type: str) -> Reply:
        """Raise an error, like a handler with a bug."""
        raise RuntimeError("hunter2")

    async def wait(self, body: bytes, content_type: str) -> Reply:
        """Answer only when the test opens the gate."""
        self.bodies.append(body)
        await self.gate.wait()
        return Reply(200, {}, b"waited")

    async def large(self, body: bytes, content_type: str) -> Reply:
        """Return more than a socket accepts in one write."""
        return Reply(200, {}, LARGE)


@pytest.mark.parametrize(
    ("request_bytes", "size"),
    [
        (HELLO, 5),
        (post(b""), 0),
        (post(bytes(FAST_BYTES_MAX)), FAST_BYTES_MAX),
        (post(bytes(FAST_BYTES_MAX + 1)), None),
        (post(bytes(5), "/echo?a=b"), None),
        (post(bytes(5), "/other"), None),
        (post(bytes(5), "/echo", b"Expect: 100-continue"), None),
        (post(bytes(5), "/echo", b"Connection: upgrade", b"Upgrade: websocket"), None),
        (HELLO.replace(b"HTTP/1.1", b"HTTP/1.0"), None),
        (HELLO.replace(b"POST", b"PUT"), None),
        (HELLO.replace(b"Content-Length: 5", b"X: y"), None),
        (CHUNKED, None),
    ],
    ids=lambda v: f"{v[:30]!r} {len(v)}" if isinstance(v, bytes) else str(v),
)
def test_only_a_small_plain_post_to_its_routes_may_be_fast(request_bytes: bytes, size: int | None) -> None:
    """Only small, simple posts to certain routes may take the fast path."""
    parsed = parse_post(ServerState(HttpLimits(), fast_routes=Fast().routes), request_bytes)
    assert (parsed and parsed.end - parsed.start) == size
    parsed = parse_post(ServerState(HttpLimits(body_bytes_max=4), fast_routes=Fast().routes), request_bytes)
    assert parsed is None or size == 0


def test_a_post_with_too_many_headers_is_not_fast() -> None:
    """The fast path refuses no head itself, so it would accept such a post."""
    state = ServerState(HttpLimits(headers_max=3), fast_routes=Fast().routes)
    assert parse_post(state, post(b"hello", "/echo", b"A: 1")) is not None
    assert parse_post(state, post(b"hello", "/echo", b"A: 1", b"B: 2")) is None


def test_both_parsers_agree_on_every_request_that_takes_the_fast_path() -> None:
    """Otherwise a request could pass the checks on one path and mean something else on the other."""
    state, taken = ServerState(HttpLimits(), fast_routes=Fast().routes), 0
    valid = post(b"hello", "/echo", b"Connection: close", b"Origin: a b")
    for at, replaces, byte in product(range(len(valid)), (0, 1), b"\0\t\n\x0b\r +,-0:A_\x7f\xff"):
        data = valid[:at] + bytes([byte]) + valid[at + replaces :]
        if (parsed := parse_post(state, data)) is not None:
            other = h11.Connection(h11.SERVER)
            other.receive_data(data)
            request = other.next_event()
            assert isinstance(request, h11.Request), data
            assert (list(request.headers), other.trailing_data[0]) == (parsed.headers, data[parsed.start :])
            taken += 1
    assert taken > 100


async def test_all_waiting_connections_are_accepted_together(nursery: trio.Nursery) -> None:
    """On a busy node, each pass of the event loop is long. So no client may wait for a pass of its own."""
    passes, served = 0, list[int]()

    async def serve_one(stream: trio.SocketStream) -> None:
        served.append(passes)

    with listen_for_clients("127.0.0.1:0", HttpLimits()) as listener, ExitStack() as clients:
        for _ in range(40):
            clients.enter_context(socket.create_connection(listener.getsockname()))
        nursery.start_soon(accept_clients, listener, serve_one, nursery)
        while len(served) < 40:
            passes += 1
            await trio.lowlevel.checkpoint()
    assert len(set(served)) < 10


@pytest.mark.also_https(quick=True)
async def test_only_bodies_that_arrive_at_once_take_the_fast_path(virtual_clock: trio.abc.Clock) -> None:
    """The body must arrive together with the request head or right after it.

    Late bodies, chunked bodies and other routes go through the application.
    """
    app, fast = PlainApp(), Fast()
    async with running(app, fast_routes=fast.routes) as server:
        client = await server.client()
        assert (await client.ask(HELLO)).body == b"hello"
        head, mark, body = HELLO.partition(b"\r\n\r\n")
        for part in (b"", body[:2]):  # how much of the body arrives together with the head
            await client.say(head + mark + part)
            await client.say(body[len(part) :])
            assert (await client.answer()).body == b"hello"
        assert (fast.bodies, app.calls) == ([b"hello"] * 3, 0)
        await client.say(head + mark + body[:2])
        await eventually(lambda: app.calls == 1)
        assert (await client.ask(body[2:])).body == b"hello"
        for request in (CHUNKED, GET):
            assert (await client.ask(request)).body == b"hello"
        assert (len(fast.bodies), app.calls) == (3, 3)


@pytest.mark.parametrize(("pause_s", "is_fast"), [(FAST_WAIT_S / 10, True), (FAST_WAIT_S / 2, False)])
@pytest.mark.also_https
async def test_all_packets_of_a_body_share_one_wait(virtual_clock, pause_s, is_fast) -> None:
    app, fast = PlainApp(), Fast()
    async with running(app, fast_routes=fast.routes) as server:
        client = await server.client()
        await client.say(HELLO.removesuffix(b"hello"))
        for byte in b"hello":
            await trio.sleep(pause_s)
            await client.say(bytes([byte]))
        assert (await client.answer()).body == b"hello"
        assert bool(fast.bodies) == is_fast


@pytest.mark.also_https
async def test_large_and_chunked_posts_go_through_quart() -> None:
    app, fast = QuartApp(), Fast()
    async with running(app.asgi, fast_routes={b"/records": fast.echo}) as server:
        client = await server.client()
        large = bytes(FAST_BYTES_MAX + 1)
        assert (await client.ask(post(large, "/records"))).status == 200
        assert (await client.ask(CHUNKED.replace(b"/echo", b"/records"))).status == 200
        assert app.stored == [large, b"hello"]
        assert fast.bodies == []
        assert server.statistics.body_bytes == 0


@pytest.mark.also_https
async def test_a_body_that_never_arrives_is_408() -> None:
    """The time limit for bodies holds on the fast path too. The client gets status 408."""
    app = QuartApp()
    limits = HttpLimits(body_timeout_s=0.1, linger_timeout_s=0.1)
    async with running(app.asgi, limits, fast_routes={b"/records": Fast().echo}) as server:
        for part in (post(b"hello", "/records")[:-5], post(b"hello", "/records")[:-1]):
            client = await server.client()
            answer = await client.ask(part)
            assert (answer.status, json.loads(answer.body)["code"]) == (408, "timeout")
            half = await server.client()
            await half.say(part)
            await half.stream.send_eof()
            await half.rest()
        await server.all_closed()
        assert app.stored == []


@pytest.mark.heavy
@pytest.mark.also_https(quick=True)
async def test_requests_in_one_packet_are_answered_in_their_order() -> None:
    """Requests that arrive together are answered in order, on the fast path and elsewhere."""
    app, fast = PlainApp(), Fast()
    async with running(app, fast_routes=fast.routes) as server:
        client = await server.client()
        last = post(b"last", "/echo", b"Connection: close")
        await client.say(post(b"first") + GET + post(b"third") * 300 + CHUNKED + last + GET)
        bodies = [(await client.answer()).body for _ in range(304)]
        assert bodies == [b"first", b"hello", *[b"third"] * 300, b"hello", b"last"]
        assert await client.rest() == b""
        assert fast.bodies[0] == b"first"


async def test_a_bug_in_a_handler_is_a_500_and_nothing_more() -> None:
    """If a handler fails, the client gets status 500 without details. The connection still works."""
    async with running(PlainApp(), fast_routes=Fast().routes) as server:
        client = await server.client()
        with structlog.testing.capture_logs() as logs:
            answer = await client.ask(post(b"hunter2", "/boom"))
        assert (answer.status, json.loads(answer.body)["code"]) == (500, "internal")
        assert b"hunter2" not in answer.body
        assert [entry["error"] for entry in logs] == ["RuntimeError"]
        assert (await client.ask(HELLO)).status == 200
        assert server.statistics.body_bytes == 0
        assert server.statistics.connections_failed == 0


@pytest.mark.parametrize(
    ("more", "status", "code"),
    [
        (b"Origin: http://elsewhere.example", 403, "bad-origin"),
        (b"Host: 127.0.0.1", 400, "bad-request"),
        (b"X: " + bytes(b"x" * 17_000), 431, "head-too-large"),
    ],
)
async def test_request_heads_are_checked_on_the_fast_path_too(more: bytes, status: int, code: str) -> None:
    """Requests from foreign web pages, with two hosts, or with a head that is too large are refused."""
    fast = Fast()
    async with running(PlainApp(), fast_routes=fast.routes) as server:
        answer = await (await server.client()).ask(post(b"hello", "/echo", more))
        assert (answer.status, json.loads(answer.body)["code"]) == (status, code)
        foreign = HELLO.replace(b"Host: 127.0.0.1", b"Host: elsewhere.example")
        assert (await (await server.client()).ask(foreign)).status == 421
        assert fast.bodies == []


async def test_bodies_in_hand_are_counted_on_the_fast_path_too() -> None:
    """The memory limit for all bodies holds on the fast path too. The client is told to try again."""
    fast = Fast()
    async with running(PlainApp(), HttpLimits(bodies_bytes_max=10), fast_routes=fast.routes) as server:
        client, other = await server.client(), await server.client()
        await client.say(post(b"0123456789", "/wait"))
        await eventually(lambda: fast.bodies == [b"0123456789"])
        answer = await other.ask(post(b"x"))
        assert (answer.status, answer.headers["retry-after"]) == (503, "1")
        fast.gate.set()
        assert (await client.answer()).body == b"waited"
        assert (await other.ask(post(b"0123456789"))).status == 200


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_handler_that_waits_is_not_idle(virtual_clock: trio.abc.Clock) -> None:
    """The idle time limit does not apply while a handler works. A shutdown gives it some time to finish."""
    fast = Fast()
    limits = HttpLimits(keep_alive_timeout_s=0.5, head_timeout_s=0.5)
    async with running(PlainApp(), limits, fast_routes=fast.routes) as server, trio.open_nursery() as nursery:
        client = await server.client()
        await client.say(post(b"x", "/wait"))
        await eventually(lambda: len(fast.bodies) == 1)
        await trio.sleep(1)  # twice as long as the idle limits
        nursery.start_soon(server.stop)
        with trio.fail_after(PATIENCE_S), suppress(OSError):
            while True:  # until the server refuses new connections
                await (await RawClient.connect(server.port)).stream.aclose()
        fast.gate.set()
        answer = await client.answer()
        assert (answer.body, answer.headers["connection"]) == (b"waited", "close")
        await client.stream.aclose()


@pytest.mark.also_https
async def test_the_keep_alive_timeout_starts_after_a_fast_answer(virtual_clock: trio.abc.Clock) -> None:
    async with running(PlainApp(), HttpLimits(keep_alive_timeout_s=0.1), fast_routes=Fast().routes) as server:
        client = await server.client()
        assert (await client.ask(HELLO)).body == b"hello"
        with trio.fail_after(2):
            assert await client.rest() == b""


@pytest.mark.heavy
@pytest.mark.also_https
async def test_an_answer_that_the_kernel_takes_in_part_comes_whole() -> None:
    """A large answer arrives completely.

    The server writes a part at once and the rest while the client reads.
    """
    async with running(PlainApp(), fast_routes=Fast().routes) as server:
        client = await server.client(receive_buffer=4096)
        await client.say(post(b"x", "/large") + HELLO)
        assert (await client.answer()).body == LARGE
        assert (await client.answer()).body == b"hello"


@pytest.mark.also_https
async def test_a_client_that_does_not_read_a_fast_answer_is_disconnected() -> None:
    """The time limit for writing holds on the fast path too."""
    limits = HttpLimits(write_timeout_s=0.1, linger_timeout_s=0.1)
    async with running(PlainApp(), limits, fast_routes=Fast().routes) as server:
        client = await server.client(receive_buffer=4096)
        await client.say(post(b"x", "/large"))
        await eventually(lambda: server.statistics.connections_cut == 1)
        await server.all_closed()


@pytest.mark.also_https
async def test_a_client_that_disconnects_leaves_nothing_in_memory() -> None:
    """A client that disconnects, fully or only its sending side, leaves nothing in memory."""
    async with running(PlainApp(), HttpLimits(linger_timeout_s=0.1), fast_routes=Fast().routes) as server:
        reset, half = await server.client(), await server.client()
        await reset.say(post(b"x", "/large"))
        reset.stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        await reset.stream.aclose()
        await eventually(lambda: server.statistics.connections_open == 1)
        await half.say(HELLO)
        await half.stream.send_eof()
        assert (await half.answer()).body == b"hello"
        await server.all_closed()
        assert server.statistics.body_bytes == 0


@pytest.mark.parametrize(
    ("content_type", "kind"),
    [("", ""), ("Application/JSON; charset=utf-8", "application/json"), (" a/b ;c", "a/b"), (";", "")],
)
def test_a_media_type_is_returned_without_its_parameters(content_type: str, kind: str) -> None:
    """`media_type` ignores upper case, spaces and parameters of a content type."""
    assert media_type(content_type) == kind


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_node_answers_alike_every_way() -> None:
    """The answer to a post is the same on the fast path, with a chunked body, and through Quart."""

    def fields(id: str, raw: str) -> bytes:
        return json.dumps({"id": id, "raw": raw, "signature": sign(raw)}).encode()

    typed = b"Content-Type: application/json"
    ndjson = b"Content-Type: application/x-ndjson"
    with lone_node() as node:
        client = await RawClient.connect(node.port)
        posts: list[tuple[str, bytes, tuple[bytes, ...]]] = [
            ("/postNewData", fields("both", "a"), ()),
            ("/postNewData", fields("both", "b"), ()),
            ("/postNewData", b"{", ()),
            ("/postNewData", fields("", "a"), ()),
            ("/v1/records", fields("both", "a"), (typed,)),
            ("/v1/records", fields("both", "b"), (typed,)),
            ("/v1/records", b"", (typed,)),
            ("/v1/records", b"\x81", ()),
            ("/v1/records", fields("both", "a") + b"\n[\n\n" + fields("both", "c"), (ndjson,)),
        ]
        for number, (path, body, more) in enumerate(posts):
            request = post(body, path, *more)
            if number == 0:
                assert (await client.ask(request)).status == 200
            fast = await client.ask(request)
            plain, chunk = b"Content-Length: %d" % len(body), b"%x\r\n%b\r\n" % (len(body), body)
            head = post(body, path, *more).partition(b"\r\n\r\n")[0]
            head = head.replace(plain, b"Transfer-Encoding: chunked")
            slow = await client.ask(head + b"\r\n\r\n" + (chunk if body else b"") + b"0\r\n\r\n")
            through_quart = await client.ask(post(body, f"{path}?a=b", *more))
            for answer in (fast, slow, through_quart):
                answer.headers.pop("date")
            assert slow == fast
            assert through_quart == fast
        await client.stream.aclose()
