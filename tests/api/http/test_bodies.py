"""Request bodies: size and time limits, no half bodies, and error answers that reach the client."""

import http.client
import shutil

import msgspec
import pytest
import trio
from hypercorn.typing import ASGIFramework

from api.http.limits import HttpLimits
from tests.api.rawhttp import eventually, post, running
from tests.api.small_apps import PlainApp, QuartApp
from tests.descriptors import open_files

LIMIT = 100_000
SMALL = HttpLimits(body_bytes_max=LIMIT, linger_timeout_s=0.5)


def chunked(*chunks: bytes, end: bytes = b"0\r\n\r\n") -> bytes:
    """Return a POST request whose body is sent in chunks."""
    body = b"".join(b"%x\r\n%s\r\n" % (len(c), c) for c in chunks) + end
    return b"POST /records HTTP/1.1\r\nHost: 127.0.0.1\r\nTransfer-Encoding: chunked\r\n\r\n" + body


def code(body: bytes) -> object:
    """Return the error code in a problem document."""
    return msgspec.json.decode(body, type=dict[str, object])["code"]


@pytest.mark.also_https(quick=True)
async def test_a_body_of_the_limit_passes_and_one_byte_more_is_413() -> None:
    """With a Content-Length, the node refuses a large body before reading it.

    In chunks, it refuses the body as soon as it is too large.
    """
    app = QuartApp()
    async with running(app.asgi, SMALL) as server:
        client = await server.client()
        assert (await client.ask(post(bytes(LIMIT), "/records"))).status == 200
        assert (await client.ask(chunked(bytes(LIMIT - 1), b"x"))).status == 200
        for request in (post(bytes(LIMIT + 1), "/records"), chunked(bytes(LIMIT), b"x")):
            client = await server.client()
            answer = await client.ask(request)
            assert (answer.status, code(answer.body)) == (413, "too-large")
        assert [len(body) for body in app.stored] == [LIMIT, LIMIT]
        assert server.statistics.body_bytes == 0


async def test_the_original_routes_have_their_own_413() -> None:
    """The two routes of the original broadcaster have their own error format, also for early errors."""
    async with running(QuartApp().asgi, SMALL) as server:
        client = await server.client()
        answer = await client.ask(post(bytes(LIMIT + 1), "/postNewData"))
        assert answer.status == 413
        assert msgspec.json.decode(answer.body, type=dict[str, object])["result"] is False


@pytest.mark.also_https
async def test_a_client_that_sends_20_mib_before_it_reads_sees_the_413(scheme) -> None:
    """Python's http.client reads only after it has sent everything.

    If the server closed the connection early, this client would never see the error.
    """

    def ask(port: int) -> tuple[int, bytes]:
        kind = http.client.HTTPSConnection if scheme == "https" else http.client.HTTPConnection
        connection = kind("127.0.0.1", port, timeout=8)
        connection.request("POST", "/records", body=bytes(20 * 1024 * 1024))
        with connection.getresponse() as response:
            answer = response.status, response.read()
        connection.close()
        return answer

    async with running(QuartApp().asgi) as server:
        status, body = await trio.to_thread.run_sync(ask, server.port)
        assert (status, code(body)) == (413, "too-large")
        await server.all_closed()


@pytest.mark.heavy
@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
@pytest.mark.also_https
async def test_curl_that_sends_20_mib_sees_the_413(scheme) -> None:
    """curl gets the error for a body that is too large, with and without `Expect: 100-continue`."""
    async with running(QuartApp().asgi) as server:
        for more in ([], ["-H", "Expect:"]):
            command = ["curl", "-sS", "-w", " %{http_code}", "--data-binary", "@-", *more]
            url = f"{scheme}://127.0.0.1:{server.port}/records"
            done = await trio.run_process([*command, url], stdin=bytes(20 << 20), capture_stdout=True)
            assert done.stdout.endswith(b" 413"), done.stdout
        await server.all_closed()


@pytest.mark.also_https
async def test_a_refused_client_that_waits_for_100_gets_the_final_status() -> None:
    """A client that waits for `100 Continue` gets status 413 instead, so it never sends the large body."""
    async with running(QuartApp().asgi, SMALL) as server:
        client = await server.client()
        head = post(bytes(LIMIT + 1), "/records", b"Expect: 100-continue").partition(b"\r\n\r\n")[0]
        assert (await client.ask(head + b"\r\n\r\n")).status == 413
        assert await client.rest() == b""


@pytest.mark.also_https
async def test_a_welcome_client_that_waits_for_100_gets_it() -> None:
    """The node sends `100 Continue` when it wants the body. The connection can be used again afterwards."""
    app = QuartApp()
    async with running(app.asgi, SMALL) as server:
        client = await server.client()
        head, end, body = post(b"abc", "/records", b"Expect: 100-continue").partition(b"\r\n\r\n")
        await client.say(head + end)
        assert (await client.until(b"\r\n\r\n")).startswith(b"HTTP/1.1 100 ")
        assert (await client.ask(body)).status == 200
        assert app.stored == [b"abc"]
        assert (await client.ask(post(b"def", "/records"))).status == 200


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_body_that_comes_too_slowly_is_408(virtual_clock: trio.abc.Clock) -> None:
    """Sending a byte now and then hardly extends the time limit."""
    app = QuartApp()
    limits = HttpLimits(body_timeout_s=0.3, linger_timeout_s=0.3)
    async with running(app.asgi, limits) as server:
        client = await server.client()
        await client.say(post(bytes(100), "/records")[:-100])
        async with trio.open_nursery() as nursery:

            async def drip() -> None:
                while True:
                    await client.say(b"x")
                    await trio.sleep(0.01)  # the attacker's pace

            nursery.start_soon(drip)
            answer = await client.answer()
            nursery.cancel_scope.cancel()
        assert (answer.status, code(answer.body)) == (408, "timeout")
        await server.all_closed()
        assert app.stored == []


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(("pause_s", "status"), [(0.25, 200), (2, 408)])
@pytest.mark.also_https
async def test_a_long_body_may_come_slowly_but_not_stall(virtual_clock, pause_s, status):
    async with running(QuartApp().asgi, HttpLimits(body_timeout_s=0.3, upload_timeout_s=1)) as server:
        client = await server.client()
        await client.say(post(bytes(500_000), "/records")[:-2])
        for _ in range(2):
            await trio.sleep(pause_s)
            await client.say(b"x")
        assert (await client.answer()).status == status


async def test_bodies_beyond_the_shared_limit_are_503() -> None:
    """All bodies in memory share one limit. When a request ends, its share is free again."""
    app = QuartApp()
    limits = HttpLimits(bodies_bytes_max=LIMIT, linger_timeout_s=0.3)
    async with running(app.asgi, limits) as server:
        first, second = await server.client(), await server.client()
        await first.say(post(bytes(LIMIT), "/slow"))
        await eventually(lambda: app.waiting == 1)
        assert server.statistics.body_bytes == LIMIT
        answer = await second.ask(post(b"x", "/records"))
        assert (answer.status, code(answer.body), answer.headers["retry-after"]) == (503, "busy", "1")
        app.gate.set()
        assert (await first.answer()).status == 200
        assert server.statistics.body_bytes == 0
        third = await server.client()
        assert (await third.ask(post(b"x", "/records"))).status == 200


@pytest.mark.also_https
async def test_half_a_body_reaches_no_handler() -> None:
    """A client disconnects in the middle of a body. The application never sees the request."""
    app = QuartApp()
    async with running(app.asgi) as server:
        for half in (post(bytes(1000), "/records")[:-1], chunked(b"abc", end=b"")):
            client = await server.client()
            await client.say(half)
            await eventually(lambda: server.statistics.body_bytes > 0)
            await client.stream.aclose()
            await server.all_closed()
        assert app.stored == []
        assert server.statistics.body_bytes == 0


@pytest.mark.also_https(quick=True)
async def test_a_hang_up_does_not_cancel_the_handler() -> None:
    """A record that arrived whole is stored, even if the client has disconnected."""
    app = QuartApp()
    async with running(app.asgi) as server:
        client = await server.client()
        await client.say(post(b"abc", "/slow"))
        await eventually(lambda: app.waiting == 1)
        await client.stream.aclose()
        app.gate.set()
        await server.all_closed()
        assert app.stored == [b"abc"]


@pytest.mark.parametrize("is_reset", [True, False])
@pytest.mark.also_https
async def test_a_handler_does_not_outlive_its_client_for_ever(is_reset: bool) -> None:
    """If the client has gone, the server cancels the handler of its request after a time limit.

    The limit is longer for a client that closed only its sending side, because it may still read the answer.
    """
    app = QuartApp()
    limits = HttpLimits(
        linger_timeout_s=0.1 if is_reset else 60, half_closed_timeout_s=60 if is_reset else 0.1
    )
    async with running(app.asgi, limits) as server:
        client = await server.client()
        await client.say(post(b"abc", "/slow"))
        await eventually(lambda: app.waiting == 1)
        await (client.reset() if is_reset else client.stream.aclose())
        await server.all_closed()
        assert (app.stored, server.statistics.connections_cut) == ([], 1)


@pytest.mark.heavy
async def test_200_000_chunks_of_one_byte_cost_little_and_hold_nobody_up(
    virtual_clock: trio.abc.Clock,
) -> None:
    """The node refuses the body with status 400 after some thousand chunks, and other clients do not wait."""
    app = QuartApp()
    async with running(app.asgi, HttpLimits(linger_timeout_s=0.5)) as server:
        client, other = await server.client(), await server.client()
        drip = chunked(*[b"x"] * 200_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.say, drip)
            assert (await other.ask(post(b"x", "/records"))).status == 200
            answer = await client.answer()
        assert answer.status == 400
        assert app.stored == [b"x"]


async def test_a_head_request_with_too_many_chunks_gets_an_answer() -> None:
    """The answer to HEAD has no body, also when the node refuses the chunks of the request."""
    async with running(PlainApp()) as server:
        client = await server.client()
        await client.say(chunked(*[b"x"] * 5000).replace(b"POST /records", b"HEAD /echo"))
        assert (await client.answer(head_only=True)).status == 400
        assert (await client.rest(), server.statistics.connections_failed) == (b"", 0)


async def test_the_body_of_a_refused_request_is_not_read_chunk_by_chunk() -> None:
    """After a refusal, a body in many chunks ends the connection. One in few chunks leaves it open."""
    async with running(PlainApp()) as server:
        for chunks, connection in ((3, None), (1000, "close")):
            client = await server.client()
            foreign = chunked(*[b"x"] * chunks).replace(b"127.0.0.1", b"evil.example")
            answer = await client.ask(foreign)
            assert (answer.status, answer.headers.get("connection")) == (421, connection)


@pytest.mark.heavy
async def test_a_body_in_small_chunks_of_a_sane_size_passes() -> None:
    """A request body may come in ten thousand chunks of 64 bytes."""
    app = QuartApp()
    async with running(app.asgi) as server:
        client = await server.client()
        assert (await client.ask(chunked(*[bytes(64)] * 10_000))).status == 200
        assert len(app.stored[0]) == 640_000


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_stream_comes_whole_and_others_are_served_meanwhile() -> None:
    """After each piece of a long answer, other requests get their turn."""
    async with running(QuartApp().asgi) as server:
        client, other = await server.client(), await server.client()
        await client.say(b"GET /stream/2000 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        await client.until(b"\r\n\r\n")
        assert (await other.ask(post(b"x", "/records"))).status == 200
        await client.until(b"\r\n1999\n\r\n0\r\n\r\n")


@pytest.mark.parametrize("half_closed", [False, True])
@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_stream_ends_when_its_client_is_gone(half_closed: bool) -> None:
    """The server stops the stream when it notices that the client has disconnected."""
    app = QuartApp()
    async with running(app.asgi, HttpLimits(linger_timeout_s=60)) as server:
        client = await server.client()
        await client.say(b"GET /stream/2000000000 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        if half_closed:
            await client.stream.send_eof()
        await client.take(100_000)
        await client.reset()
        await server.all_closed()
        assert server.statistics.connections_cut == 0


@pytest.mark.also_https
async def test_a_stream_of_nothing_freezes_nobody() -> None:
    """A stream of empty pieces must not keep the server from answering other clients."""
    async with running(QuartApp().asgi, HttpLimits(graceful_timeout_s=0.1)) as server:
        client, other = await server.client(), await server.client()
        await client.say(b"GET /silent HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        for _ in range(3):
            assert (await other.ask(post(b"x", "/records"))).status == 200


async def test_head_of_a_stream_does_not_run_it() -> None:
    """A HEAD request does not start a stream, which could be endless."""
    async with running(QuartApp().asgi) as server:
        client = await server.client()
        await client.say(b"HEAD /stream/2000000000 HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        assert (await client.answer(head_only=True)).status == 200
        assert (await client.ask(post(b"x", "/records"))).status == 200


@pytest.mark.heavy
@pytest.mark.also_https
async def test_a_hundred_early_answers_leave_nothing_behind() -> None:
    """The server closes connections that it answered before the whole body had arrived.

    Plain hypercorn never closes them.
    """
    limits = HttpLimits(linger_timeout_s=0.2, connections_per_address_max=200)
    cases: list[tuple[ASGIFramework, int]] = [(PlainApp(), 8_000_000), (QuartApp().asgi, 9_000_000)]
    for app, size in cases:
        async with running(app, limits) as server:
            before = open_files()
            for _ in range(100):
                client = await server.client()
                await client.say(post(bytes(size), "/early")[:5000])
                assert (await client.answer()).headers["connection"] == "close"
                await client.stream.aclose()
            await server.all_closed()
            await eventually(lambda before=before: open_files() <= before)


@pytest.mark.also_https
async def test_early_answers_are_closed_though_the_client_stays(virtual_clock: trio.abc.Clock) -> None:
    """After an early answer, the server disconnects a client that neither sends nor closes."""
    async with running(PlainApp(), HttpLimits(linger_timeout_s=0.1)) as server:
        clients = [await server.client() for _ in range(10)]
        for client in clients:
            await client.say(post(bytes(1000), "/early")[:-1])
            assert (await client.answer()).status == 404
        await server.all_closed()
        assert server.statistics.connections_cut == 0


@pytest.mark.also_https
async def test_what_is_drained_after_an_early_answer_is_bounded() -> None:
    """After an early answer, the server reads only a limited part of the remaining body."""
    limits = HttpLimits(drain_bytes_max=1_000_000, linger_timeout_s=60)
    async with running(PlainApp(), limits) as server:
        client = await server.client()
        await client.say(b"POST /early HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 8000000\r\n\r\n")
        assert (await client.answer()).status == 404

        async def flood() -> None:
            for _ in range(4096):  # These 256 MiB are far more than the kernel's buffers hold.
                await client.say(bytes(65536))

        with pytest.raises(trio.BrokenResourceError):
            await flood()
        await server.all_closed()
