"""The server drives TLS by itself: where a client cuts its bytes, and when it reads, changes no answer."""

import random
import ssl
import subprocess
from contextlib import asynccontextmanager, suppress

import pytest
import trio
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA384
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand
from trio.testing import wait_all_tasks_blocked

from api.http import connection
from api.http.tls import server_context
from cluster.links.encryption import TlsChannel
from tests import processes
from tests.api.live import Lines, WebSocket, handshake, live
from tests.api.live import post as post_record
from tests.api.rawhttp import GET, PATIENCE_S, RawClient, eventually, post, running
from tests.api.small_apps import PlainApp, QuartApp
from tests.api.tls_stream import TlsStream
from tests.fakes.holders import holders
from tests.foreign import need
from tests.seeds import seeds

VERSIONS = [ssl.TLSVersion.TLSv1_3, ssl.TLSVersion.TLSv1_2]

# Around the size of a TLS record, and of the pieces that the server seals.
SIZES = [1, 100, 16_383, 16_384, 16_385, 65_535, 65_537, 200_000]


class Erratic:
    """A socket that sends in pieces of random sizes, and pauses before some reads."""

    def __init__(self, stream, rng):
        self._stream, self._rng = stream, rng
        self.socket, self.setsockopt, self.aclose = stream.socket, stream.setsockopt, stream.aclose

    async def send_all(self, data):
        while data:
            size = self._rng.randint(1, self._rng.choice([6, 300, 20_000, 150_000]))
            await self._stream.send_all(data[:size])
            data = data[size:]
            await self._pause()

    async def receive_some(self):
        await self._pause()
        return await self._stream.receive_some(self._rng.randint(1, 40_000))

    async def _pause(self):
        if self._rng.random() < 0.3:
            await trio.sleep(0.001)


@pytest.fixture
def both_schemes(https_files, monkeypatch):
    """Provide a function that switches new servers to a scheme."""
    return lambda scheme: monkeypatch.setattr(
        processes, "https_files", https_files if scheme == "https" else None
    )


@asynccontextmanager
async def erratic_client(server, seed):
    async with await trio.open_tcp_stream("127.0.0.1", server.port) as transport:
        stream = Erratic(transport, random.Random(seed))
        if processes.https_files is not None:
            stream = TlsStream(stream, processes.https_files[0], VERSIONS[seed % 2])
            await stream.shake_hands()
        yield RawClient(stream)


def take_random_parts(monkeypatch, seed):
    """Let each of the server's direct writes find the socket full at a random place."""
    rng = random.Random(seed)

    def send_now(stream, data, real=connection.send_now):
        return real(stream, data[: rng.choice([0, rng.randint(0, len(data)), len(data)])])

    monkeypatch.setattr(connection, "send_now", send_now)


@pytest.mark.parametrize("seed", seeds(12, quick=2))
async def test_pipelined_requests_get_the_answers_of_plain_http(both_schemes, monkeypatch, seed):
    rng = random.Random(seed)
    bodies = [rng.randbytes(rng.choice(SIZES)) for _ in range(8)]
    take_random_parts(monkeypatch, seed)
    answers = {}
    for scheme in ("http", "https"):
        both_schemes(scheme)
        async with (
            running(PlainApp()) as server,
            erratic_client(server, seed) as client,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(client.say, b"".join(map(post, bodies)))
            answers[scheme] = [await client.answer() for _ in bodies]
        for answer in answers[scheme]:
            del answer.headers["date"]
    assert answers["https"] == answers["http"]
    assert [answer.body for answer in answers["https"]] == bodies


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(12, quick=2))
async def test_posts_and_feeds_carry_the_texts_of_plain_http(both_schemes, monkeypatch, seed):
    """Small posts take the fast path, and the poster's task writes to the feeds."""
    rng = random.Random(seed)
    texts = [rng.randbytes(rng.choice([50, 50, *SIZES]) // 2 + 1).hex() for _ in range(10)]
    requests = [post(text.encode(), "/v1/records") for text in texts]
    take_random_parts(monkeypatch, seed)

    async def next_text(read):
        while "raw" not in (event := await read()):
            pass
        return event["raw"]

    for scheme in ("http", "https"):
        both_schemes(scheme)
        async with (
            live() as it,
            erratic_client(it.server, seed) as poster,
            erratic_client(it.server, seed + 1) as stream,
            erratic_client(it.server, seed + 2) as websocket,
            trio.open_nursery() as nursery,
        ):
            await stream.say(b"GET /v1/stream HTTP/1.1\r\nHost: 127.0.0.1\r\n")
            await stream.say(b"Accept: application/x-ndjson\r\n\r\n")
            await websocket.say(handshake("/v1/ws"))
            for client in (stream, websocket):
                await client.until(b"\r\n\r\n")
            readers = [Lines(stream).event, WebSocket(websocket).json]
            await WebSocket(websocket).ask(op="subscribe")
            nursery.start_soon(poster.say, b"".join(requests))
            for text in texts:
                assert [await next_text(read) for read in readers] == [text, text]
            assert [(await poster.answer()).status for _ in texts] == [201] * len(texts)


@pytest.mark.also_https(quick=True)
async def test_a_record_wakes_no_task_of_a_waiting_reader(monkeypatch):
    async with live() as it:
        stream = await it.stream()
        await wait_all_tasks_blocked()
        monkeypatch.setattr(connection.ClientConnection, "_write", None)
        post_record(it.node, "hello")
        while (event := await stream.event()).get("raw") != "hello":
            assert "raw" not in event
        monkeypatch.undo()


@pytest.mark.heavy
async def test_an_idle_connection_keeps_no_text(both_schemes):
    both_schemes("https")
    async with running(PlainApp()) as server:
        client = await server.client()
        assert len((await client.ask(post(b"retract me " * 20_000))).body) == 220_000
        await wait_all_tasks_blocked()
        assert holders("retract me", 1000) == []


async def start_handshake(server, https_files):
    """Return a connection and its TLS 1.3, whose last flight is still to be sent."""
    client = await server.client()
    tls = TlsChannel(ssl.create_default_context(cafile=https_files[0]), dialled=True, server_name="localhost")
    arrived = b""
    while not tls.advance(arrived):
        await client.say(tls.outgoing())
        arrived = await client.more()
    client.buffer.clear()
    return client, tls


@pytest.mark.parametrize("size", [10, 100_000])
async def test_a_request_can_arrive_with_the_end_of_the_handshake(https_files, size):
    async with running(PlainApp(), tls=server_context(*https_files)) as server:
        client, tls = await start_handshake(server, https_files)
        await client.say(tls.seal(post(b"x" * size + b"end")))
        answer = b""
        while not answer.endswith(b"end"):
            sealed = await client.more()
            assert sealed
            answer += tls.open(sealed)
        assert answer.startswith(b"HTTP/1.1 200")


async def test_nothing_is_sent_between_the_handshake_and_the_first_answer(https_files):
    """With unread bytes, a client that posts and closes at once would reset the connection."""
    app = PlainApp()
    async with running(app, tls=server_context(*https_files)) as server:
        client, tls = await start_handshake(server, https_files)
        await client.say(tls.seal(GET.replace(b" / ", b" /wait ")))
        await eventually(lambda: app.waiting == 1)
        assert not client.stream.socket.is_readable()
        app.gate.set()


@pytest.mark.parametrize("damage", ["cut", "altered"])
async def test_a_damaged_body_is_never_stored(https_files, damage):
    app = QuartApp()
    async with running(app.asgi, tls=server_context(*https_files)) as server:
        client, tls = await start_handshake(server, https_files)
        sealed = tls.seal(post(b"x" * 100_000, "/records"))
        if damage == "cut":
            await client.say(sealed[:-1])
            await client.stream.send_eof()
        else:
            await client.say(sealed[:-1] + bytes([sealed[-1] ^ 1]))
        assert b" 200 " not in tls.open(await client.rest())
        await server.all_closed()
        assert (app.stored, server.statistics.connections_failed) == ([], 0)


@pytest.mark.heavy
async def test_altered_bytes_reset_a_response_that_has_begun(https_files):
    """Over HTTP/1.0, an orderly close would make the response look complete."""
    async with running(PlainApp(), tls=server_context(*https_files)) as server:
        client, tls = await start_handshake(server, https_files)
        await client.say(tls.seal(b"GET /endless HTTP/1.0\r\n\r\n"))
        await client.more()
        await client.say(tls.seal(b"\r\n")[:-16] + bytes(16))
        with trio.fail_after(PATIENCE_S), pytest.raises(trio.BrokenResourceError):
            async for _ in client.stream:
                pass


def second_record(key_log, content):
    """Seal a client's second TLS 1.3 record by hand, for TLS_AES_256_GCM_SHA384 (RFC 8446, 5.2 and 7.3)."""
    line = next(
        line for line in key_log.read_text().splitlines() if line.startswith("CLIENT_TRAFFIC_SECRET_0")
    )

    def derive(label, size):
        info = bytes([0, size, len(label)]) + label + b"\0"
        return HKDFExpand(SHA384(), size, info).derive(bytes.fromhex(line.split()[2]))

    nonce = (int.from_bytes(derive(b"tls13 iv", 12)) ^ 1).to_bytes(12)
    head = b"\x17\x03\x03" + (len(content) + 16).to_bytes(2)
    return head + AESGCM(derive(b"tls13 key", 32)).encrypt(nonce, content, head)


@pytest.mark.parametrize("is_whole", [True, False])
async def test_half_a_key_update_drops_no_answer_in_silence(https_files, tmp_path, monkeypatch, is_whole):
    """OpenSSL refuses to write while it waits for the rest of a handshake message."""
    monkeypatch.setenv("SSLKEYLOGFILE", str(tmp_path / "keys"))
    key_update, handshake_type = b"\x18\0\0\1\0", b"\x16"
    async with running(PlainApp(), tls=server_context(*https_files)) as server:
        client, tls = await start_handshake(server, https_files)
        content = (key_update if is_whole else key_update[:-1]) + handshake_type
        await client.say(tls.seal(GET) + second_record(tmp_path / "keys", content))
        answer = b""
        with trio.fail_after(PATIENCE_S), suppress(trio.BrokenResourceError):
            while not answer.endswith(b"hello"):
                sealed = await client.stream.receive_some()
                assert sealed, "the connection has ended in order, without the answer"
                answer += tls.open(sealed)
        assert answer.endswith(b"hello") == is_whole


@asynccontextmanager
async def s_client(server, version):
    """Run OpenSSL's client, and provide a function that types a line and waits for some output."""
    need("openssl")
    command = ["openssl", "s_client", "-connect", f"127.0.0.1:{server.port}", version, "-crlf"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    process = await trio.lowlevel.open_process(command, **pipes)
    terminal = RawClient(process.stdio)

    async def type_in(text, expected):
        await terminal.say(text)
        await terminal.until(expected)

    try:
        yield type_in
    finally:
        process.kill()
        await process.wait()
        await process.stdio.aclose()


async def test_a_client_can_update_its_keys(https_files):
    async with (
        running(PlainApp(), tls=server_context(*https_files)) as server,
        s_client(server, "-tls1_3") as type_in,
    ):
        for update in (b"k\n", b"K\n"):  # The second asks the server to update its keys too.
            await type_in(update, b"KEYUPDATE")
            await type_in(GET.replace(b"\r", b""), b"hello")
        for _ in range(3):  # No response lies between these.
            await type_in(b"K\n", b"KEYUPDATE")
        await type_in(GET.replace(b"\r", b""), b"hello")


async def test_answers_to_key_updates_do_not_pile_up(https_files, monkeypatch):
    monkeypatch.setattr("api.http.tls.PENDING_BYTES_MAX", 30)  # enough for one answer
    async with (
        running(PlainApp(), tls=server_context(*https_files)) as server,
        s_client(server, "-tls1_3") as type_in,
    ):
        await type_in(GET.replace(b"\r", b""), b"hello")
        for _ in range(3):
            await type_in(b"K\n", b"KEYUPDATE")
        await eventually(lambda: server.statistics.connections_open == 0, within_s=10)
        assert server.statistics.connections_failed == 0


async def test_a_client_that_tries_to_renegotiate_is_disconnected(https_files):
    async with (
        running(PlainApp(), tls=server_context(*https_files)) as server,
        s_client(server, "-tls1_2") as type_in,
    ):
        await type_in(GET.replace(b"\r", b""), b"hello")
        await type_in(b"R\n", b"RENEGOTIATING")
        await eventually(lambda: server.statistics.connections_open == 0, within_s=10)
        assert server.statistics.connections_failed == 0
