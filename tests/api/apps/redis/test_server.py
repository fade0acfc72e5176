"""Real clients of Redis publish on one node and receive from another."""

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest
import redis

from api import HttpLimits
from api.apps.redis.resp import array
from cluster.tokens.entry import new_token
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.foreign import need, node_js
from tests.processes import NodeProcess, cluster, free_port, wait_until
from tests.programs import running, wait_for_port

TOKENS = ("--write-token", "writer", "--read-token", "reader")


def door(node: NodeProcess) -> int:
    return int(node.arguments[node.arguments.index("--redis") + 1])


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NodeProcess]]:
    with cluster("--write-token", "writer") as c:
        c.constants["dayfly.running.listeners.HttpLimits"] = partial(HttpLimits, write_timeout_s=10.0)
        c.add("--redis", str(free_port()), "--data-dir", str(tmp_path_factory.mktemp("data")))
        c.add("--redis", str(free_port()))
        c.wait_linked()
        yield c.nodes
        assert not any("failed" in node.log.read_text() for node in c.nodes)


def client(node: NodeProcess, **options: Any) -> Any:
    return redis.Redis("127.0.0.1", door(node), socket_timeout=60, password="writer", **options)


class Wire:
    """A connection on which a test sees every byte."""

    def __init__(self, line: socket.socket) -> None:
        self.line = line

    def says(self, expected: bytes, *command: str) -> None:
        """Send a command, if there is one, and check the next bytes."""
        self.line.sendall(array(command) if command else b"")
        got = b""
        while len(got) < len(expected) and (more := self.line.recv(len(expected) - len(got))):
            got += more
        assert got == expected


@contextmanager
def wire(node: NodeProcess) -> Generator[Wire]:
    with socket.create_connection(("127.0.0.1", door(node)), 60) as line:
        yield Wire(line)


@pytest.mark.heavy
def test_the_commands_of_the_legacy_broadcaster(nodes: list[NodeProcess]) -> None:
    """Its two services use go-redis 7, which writes in lower case and pings while it listens."""
    with wire(nodes[0]) as publisher, wire(nodes[1]) as listener:
        for service in (publisher, listener):
            service.says(b"+OK\r\n", "auth", "writer")
            service.says(b"+PONG\r\n", "ping")
        listener.says(b"*3\r\n$9\r\nsubscribe\r\n$9\r\ncore-tech\r\n:1\r\n", "subscribe", "core-tech")
        listener.says(b"*2\r\n$4\r\npong\r\n$0\r\n\r\n", "ping")
        publisher.says(b":0\r\n", "publish", "core-tech", "hi")
        listener.says(b"*3\r\n$7\r\nmessage\r\n$9\r\ncore-tech\r\n$2\r\nhi\r\n")
    assert nodes[1].get("/v1/records?prefix=core-tech/")["records"][0]["raw"] == "hi"


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_subscriber_gets_what_comes_while_it_listens(nodes: list[NodeProcess], protocol: int) -> None:
    name = f"p{protocol}"
    with client(nodes[0], protocol=protocol, client_name="test", db=1) as one, one.pubsub() as listener:

        def heard(count: int) -> list[object]:
            return [listener.get_message(timeout=60)["data"] for _ in range(count)]

        assert one.publish(name, "too early") == 0
        listener.subscribe(name)
        listener.psubscribe(f"{name}*")
        assert heard(2) == [1, 2]
        assert one.pipeline().publish(name, "both").publish(f"{name}/below", "pattern").execute() == [2, 1]
        assert heard(3) == [b"both", b"both", b"pattern"]
        listener.punsubscribe()
        assert heard(1) == [1]
        many = one.pipeline(transaction=False)
        for number in range(450):
            many.publish(name, number)
        assert many.execute() == [1] * 450
        assert heard(450) == [b"%d" % number for number in range(450)]


@pytest.mark.parametrize(
    ("command", "says"),
    [
        (("GET", "key"), "publish and subscribe only"),
        (("PUBLISH", "a"), "wrong number"),
        (("PUBLISH", "a", ""), "empty-field"),
        (("PUBLISH", "a", b"\xff" * 786_433), "at most 786432"),
        (("PUBLISH", ".media", "x"), "bad-id"),
        (("PUBLISH", "a" * 230, "x"), "256"),
        (("PUBLISH", "a", "x" * (2**20 + 1)), "too-large"),
        (("PUBLISH", b"\xfc", "x"), "must be UTF-8"),
        (("PUBSUB", "OTHER"), "PUBSUB NUMPAT"),
        (("PUBSUB", "CHANNELS", "*" * 257), "256 bytes"),
        (("PSUBSCRIBE", *range(193)), "192 different patterns"),
    ],
)
def test_an_error_leaves_the_connection_open(
    nodes: list[NodeProcess], command: tuple[object], says: str
) -> None:
    with client(nodes[0]) as one:
        refused, pong = one.pipeline(transaction=False).execute_command(*command).ping().execute(False)
    assert says in str(refused)
    assert pong is True


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("subscribe", "last", "answer"),
    [
        ("subscribe", "UNSUBSCRIBE", array(["unsubscribe", "backlog", 0])),
        ("psubscribe", "PUNSUBSCRIBE", array(["punsubscribe", "backlog", 0])),
        ("subscribe", "PING", array(["pong", ""])),
        ("subscribe", "QUIT", b"+OK\r\n"),
    ],
)
def test_all_that_was_counted_comes_first(
    nodes: list[NodeProcess], subscribe: str, last: str, answer: bytes
) -> None:
    head = ["message"] if subscribe == "subscribe" else ["pmessage", "backlog"]
    texts = [f"{number:2000}" for number in range(2000)]
    with wire(nodes[1]) as listener, client(nodes[1]) as one:
        listener.says(array([subscribe, "backlog", 1]), subscribe, "backlog")
        many = one.pipeline(transaction=False)
        for text in texts:
            many.publish("backlog", text)
        assert many.execute() == [1] * 2000
        listener.says(b"".join(array([*head, "backlog", text]) for text in texts) + answer, last)
    with client(nodes[1]) as one:
        wait_until(lambda: one.publish("backlog", "x") == 0, "the subscription has ended")


def test_an_inline_pipeline_is_answered_in_order_up_to_its_first_error(nodes: list[NodeProcess]) -> None:
    with wire(nodes[0]) as typist:
        typist.line.sendall(
            b'AUTH writer\nSUBSCRIBE t\nPUBLISH t "hello world"\nUNSUBSCRIBE\nPUBLISH t "open\n'
        )
        typist.says(b"+OK\r\n" + array(["subscribe", "t", 1]) + b":1\r\n")
        typist.says(array(["message", "t", "hello world"]) + array(["unsubscribe", "t", 0]))
        typist.says(b"-ERR Protocol error: unbalanced quotes in request\r\n")


def test_bytes_arrive_unchanged_at_those_whom_the_pattern_names(nodes: list[NodeProcess]) -> None:
    texts = [b"\xef\xbb\xbfmarked", b"A\0B\0", b" \r\n", "e\u0301 🚪".encode()]
    with client(nodes[0]) as one, one.pubsub() as listener:
        listener.psubscribe("h[!a]llo")
        assert listener.get_message(timeout=60)["data"] == 1
        assert [one.publish("hbllo", "no"), *(one.publish("hallo", text) for text in texts)] == [
            0,
            1,
            1,
            1,
            1,
        ]
        assert [listener.get_message(timeout=60)["data"] for _ in texts] == texts


def test_binary_messages_reach_another_node_byte_for_byte(nodes: list[NodeProcess]) -> None:
    payloads = [b"\xff\0\1", b"/wAB", "x".encode("utf-16"), bytes(range(256)) * 3072]
    with client(nodes[0]) as one, client(nodes[1]) as other, other.pubsub() as listener:
        listener.subscribe("bytes")
        assert listener.get_message(timeout=60)["data"] == 1
        for payload in payloads:
            one.publish("bytes", payload)
            assert listener.get_message(timeout=60)["data"] == payload
    binary, text = nodes[1].get("/v1/records?prefix=bytes/&limit=2&since=all")["records"]
    assert (binary["raw"], binary["attributes"]) == (
        "/wAB",
        {"type": "application/octet-stream;redis;base64"},
    )
    assert (text["raw"], text.get("attributes", {})) == ("/wAB", {})


def test_a_connection_holds_the_users_of_a_web_server(nodes: list[NodeProcess]) -> None:
    """A client that reconnects names all its channels in one command. These are as long as Channels' own."""
    names = [f"asgispecific.{number:032}" for number in range(16_384)]
    with wire(nodes[1]) as server, client(nodes[0]) as one:
        server.says(b"+OK\r\n", "AUTH", "writer")
        confirmations = (array(["subscribe", name, count]) for count, name in enumerate(names, 1))
        server.says(b"".join(confirmations), "SUBSCRIBE", *names)
        server.says(array(["subscribe", names[0], 16_384]), "SUBSCRIBE", names[0])
        refusal = b"-ERR too-many a connection can have 16384 channels; use more connections\r\n"
        server.says(refusal, "SUBSCRIBE", "further")
        for name in (names[0], names[-1]):
            one.publish(name, "hi")
            server.says(array(["message", name, "hi"]))
    nodes[1].wait_logged("can have 16384 channels")


@pytest.mark.parametrize("protocol", [2, 3])
def test_an_unsubscribe_from_nothing_keeps_the_connection(nodes: list[NodeProcess], protocol: int) -> None:
    with wire(nodes[0]) as listener:
        listener.line.sendall(b"HELLO %d\nPUNSUBSCRIBE\nQUIT\n" % protocol)
        with listener.line.makefile("rb") as replies:
            null = b"_" if protocol == 3 else b"$-1"
            assert replies.read().endswith(b"punsubscribe\r\n%b\r\n:0\r\n+OK\r\n" % null)


def test_refusals_are_logged_once_for_each_kind_and_without_tokens() -> None:
    token = new_token(Random(1))
    with lone_node("--redis", str(free_port())) as node:
        wait_for_port(door(node))
        with client(node) as one:  # It also tries a subcommand of CLIENT that the node does not know.
            with pytest.raises(redis.ResponseError, match="unknown command"):
                one.execute_command(token)
            for _ in range(3):
                # phpredis, and so Laravel, raises no exception for a plain `ERR`.
                with pytest.raises(redis.exceptions.NoPermissionError, match="runs no scripts"):
                    one.eval("return 1", 0)
            assert one.pipeline(transaction=False).publish("a", "b").publish("a", "").execute(False)[0] == 0
        with wire(node) as large:
            large.line.sendall(b"*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n$2000000\r\n")
            large.says(b"-ERR too-large")
        node.wait_logged("binary message at most 786432")
        lines = [json.loads(line) for line in node.log.read_text().splitlines() if "a Redis command" in line]
    assert [line.get("reason", "")[:15] for line in lines] == [
        "",
        "NOPERM this is ",
        "ERR empty-field",
        "ERR too-large a",
    ]


def test_pubsub_tells_the_numbers_of_this_node() -> None:
    need("redis-cli")
    with lone_node("--redis", str(free_port())) as node:
        wait_for_port(door(node))
        with client(node) as one, one.pubsub() as first, one.pubsub() as second:
            for listener, channels in ((first, ["a", "b"]), (second, ["a"])):
                listener.subscribe(*channels)
                listener.psubscribe("x*")
                assert all(listener.get_message(timeout=60) for _ in range(len(channels) + 1))
            assert one.pubsub_numsub("a", "b", "x") == [(b"a", 2), (b"b", 1), (b"x", 0)]
            assert (sorted(one.pubsub_channels()), one.pubsub_channels("[^a]")) == ([b"a", b"b"], [b"b"])
            typed = b"pubsub numpat\npubsub numsub a\npubsub channels z*\n"
            command = ["redis-cli", "-p", str(door(node))]
            assert subprocess.check_output(command, input=typed, timeout=60).split() == [b"1", b"a", b"2"]


def test_posting_needs_the_token(nodes: list[NodeProcess]) -> None:
    for expected, command in ((b"-NOAUTH", "PUBLISH a b"), (b"-WRONGPASS", "HELLO 3 AUTH default wrong")):
        with wire(nodes[0]) as stranger:
            stranger.says(expected, *command.split())


@pytest.mark.heavy
def test_a_protected_door_uses_tls_and_slows_down_guesses(tmp_path: Path) -> None:
    certificate, key = map(str, make_certificate(tmp_path))
    options = ("--redis", str(free_port()), "--http-cert", certificate, "--http-key", key)
    with lone_node(*options, *TOKENS, "--auth-user", "anna", "--auth-password", "pass", tls=True) as node:

        def answer(*lines: str) -> str:
            need("redis-cli")
            command = ["redis-cli", "--tls", "--cacert", certificate, "-p", str(door(node))]
            return subprocess.check_output(command, input="\n".join(lines), text=True, timeout=60)

        assert answer("INFO").startswith("NOAUTH")
        assert answer("PUBSUB CHANNELS").startswith("NOAUTH")
        assert answer("AUTH reader", "PUBLISH a b").startswith("OK\nNOAUTH")
        assert answer("AUTH anna pass", "PUBLISH a b") == answer("AUTH pass", "PUBLISH a b") == "OK\n0\n"
        assert "too many wrong passwords" in answer(*["AUTH guess"] * 40)


@pytest.mark.heavy
def test_a_subscriber_that_does_not_read_is_cut(nodes: list[NodeProcess]) -> None:
    with wire(nodes[1]) as deaf, client(nodes[1]) as one:
        deaf.says(array(["subscribe", "deaf", 1]), "SUBSCRIBE", "deaf")
        for _ in range(20):
            one.publish("deaf", "x" * 2**20)
        wait_until(lambda: nodes[1].get("/v1/node")["feeds"]["cut"].get("redis") == 1, "it is cut")
        assert one.publish("deaf", "x") == 0
    assert nodes[1].get("/v1/node")["clients"]["body_bytes"] == 0


REDIS_PY = """
import sys, redis
port, command, *words = sys.argv[1:]
client = redis.Redis(port=int(port))
if command == "publish":
    sys.exit(client.publish(*words))
listener = client.pubsub()
listener.subscribe(*words)
for message in listener.listen():
    print(message, flush=True)
"""
NODE_REDIS = """
const [port, command, channel, text] = process.argv.slice(1);
require("redis").createClient({ url: `redis://127.0.0.1:${port}` }).connect().then((client) =>
  command === "publish" ? client.publish(channel, text).then(() => client.quit())
    : client.subscribe(channel, console.log).then(() => console.log("subscribed")));
"""
IOREDIS = """
const [port, command, ...words] = process.argv.slice(1);
const client = new (require("ioredis"))(Number(port), "127.0.0.1").on("message", console.log);
client[command](...words).then(() => (command === "publish" ? client.quit() : console.log("subscribed")));
"""


@pytest.mark.heavy
def test_four_clients_go_on_at_another_node_when_theirs_is_killed() -> None:
    need("redis-cli")
    in_node = node_js()
    clients = [
        ("redis-cli", "-p"),
        (sys.executable, "-c", REDIS_PY),
        (*in_node, NODE_REDIS),
        (*in_node, IOREDIS),
    ]
    with cluster() as c, ExitStack() as stack:
        first, second, third = (c.add("--redis", str(free_port())) for _ in range(3))
        c.wait_linked()
        listeners = [
            stack.enter_context(running(*each, door(second), "subscribe", "news")) for each in clients
        ]
        for listener in listeners:
            listener.wait_for("subscribe")
        for node in (first, third):
            for number, each in enumerate(clients):
                text = f"client {number} at {node.port}"
                subprocess.run([*each, str(door(node)), "publish", "news", text], check=True, timeout=120)
                for listener in listeners:
                    listener.wait_for(text)
            first.kill()


def test_a_client_that_may_not_post_cannot_take_memory(nodes: list[NodeProcess]) -> None:
    with wire(nodes[0]) as stranger:
        stranger.says(b"-NOAUTH", "MULTI")
    with wire(nodes[0]) as stranger:
        stranger.says(b"-ERR too-large", "ECHO", "x" * 200_000)


@pytest.mark.heavy
def test_a_node_that_catches_up_sends_no_old_messages() -> None:
    with cluster() as c:
        old = c.add(multicast=False).wait_ready()
        old.post("old", "news/1")
        address = old.get("/v1/node")["peer"]
        old.signal(signal.SIGSTOP)
        new = c.add("--redis", str(free_port()), "--join", address, "--join-timeout", "10m", multicast=False)
        wait_for_port(door(new))
        with wire(new) as listener:
            listener.says(b"", "SUBSCRIBE", "news")
            assert not new.answers
            old.signal(signal.SIGCONT)
            listener.says(array(["subscribe", "news", 1]))
            new.wait_ready().post("new", "news/2")
            listener.says(array(["message", "news", "new"]))


@pytest.mark.heavy
def test_a_clean_stop_answers_what_it_has_stored(tmp_path: Path) -> None:
    with cluster("--redis", str(free_port()), "--data-dir", str(tmp_path)) as c, ExitStack() as stack:
        node = c.add(multicast=False).wait_ready()
        idle, *lines = [stack.enter_context(wire(node)) for _ in range(9)]
        idle.says(b"+PONG\r\n", "PING")
        for each in lines:  # Together these are more than the node stores before it notices the signal.
            each.line.sendall(array(["PUBLISH", "a", "b"]) * 2000)
        lines[0].says(b":0\r\n")
        node.signal(signal.SIGTERM)
        answered = 1
        for each in (idle, *lines):
            with each.line, each.line.makefile("rb") as replies:
                answered += replies.read().count(b":0\r\n")
        assert node.process.wait() == 0
        assert node.start().wait_ready().records == answered


@pytest.mark.heavy
def test_an_idle_connection_of_http_yields_to_a_client_of_redis() -> None:
    with cluster("--redis", str(free_port()), "--connections-max", "16") as c, ExitStack() as stack:
        node = c.add(multicast=False).wait_ready()
        for _ in range(16):
            idle = stack.enter_context(node.connect())
            idle.sendall(b"GET /healthz HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            assert idle.recv(4096).startswith(b"HTTP/1.1 200")
        stack.enter_context(wire(node)).says(b"+PONG\r\n", "PING")
