"""Programs that nobody here wrote post to one node and receive from another, as they do with ntfy."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from tests.api.apps.ntfy.cases import AS_IN_NTFY, shown
from tests.api.apps.ntfy.original import ntfy_server
from tests.foreign import javascript, need, python
from tests.processes import NodeProcess, cluster

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[NodeProcess]]:
    """Start two linked nodes for all tests in this file."""
    with cluster() as c:
        yield c.start(2)


def messages(node: NodeProcess, topic: str) -> list[dict[str, Any]]:
    """Return all messages of a topic that a node has."""
    return [json.loads(line) for line in node.ask("GET", f"/{topic}/json?poll=1").body.splitlines()]


APPRISE = """
import json, sys, apprise
port, picture = sys.argv[1:]
def notify(query="", **what):
    client = apprise.Apprise()
    assert client.add(f"ntfy://127.0.0.1:{port}/apprise{query}")
    return bool(client.notify(**what))
print(json.dumps([
    notify(title="Disk", body="full"),
    notify("?priority=high&tags=warning&format=markdown", title="Grüße", body="**bold**"),
    notify(title="Log", body="я" * 2100),
    notify("?format=markdown", title="Log", body="**я** " * 700),
    notify(body=r"Copy to \\\\nas\\new failed"),
    notify(body="a picture", attach=picture),
]))
"""


def test_apprise(nodes: list[NodeProcess], tmp_path: Path) -> None:
    """Apprise speaks for many programs, such as Uptime Kuma. It takes any status but 200 for a failure."""
    picture = tmp_path / "picture.png"
    picture.write_bytes(b"\x89PNG\r\n\x1a\n\xff")
    assert python(APPRISE, nodes[0].port, picture) == [True] * 6
    plain, rich, long, long_rich, path, shot = messages(nodes[1], "apprise")
    assert (plain["title"], plain["message"]) == ("Disk", "full")
    assert (rich["title"], rich["priority"], rich["tags"]) == ("Grüße", 4, ["warning"])
    assert rich["content_type"] == "text/markdown"
    # These two were sent as files.
    assert (long["title"], long["message"], "attachment" in long) == ("Log", "я" * 2100, False)
    assert (long_rich["content_type"], long_rich["message"].count("**я**")) == ("text/markdown", 700)
    assert path["message"] == r"Copy to \\nas\new failed"
    assert (shot["message"], shot["attachment"]["name"]) == ("a picture", "picture.png")


def test_the_command_of_ntfy(nodes: list[NodeProcess], tmp_path: Path) -> None:
    need("ntfy")
    (tmp_path / "client.yml").touch()
    (tmp_path / "log.txt").write_text("Säkerhetskopia klar\n", encoding="utf-16")
    posting, reading = (f"{node.url}/command" for node in nodes)

    def ntfy(verb: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = ["ntfy", verb, "--config=client.yml", *arguments]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60)

    button = r"""http, Say, https://a.lan, body='{"q":"\"hi\""}'"""
    for arguments in (
        ("--priority=urgent", "--title=测试 Größe", f"--actions={button}", posting, r"D:\new"),
        ("--no-cache", posting, "123456"),
        ("--file=log.txt", posting),
        ("--delay=1h", posting, "not in the poll below"),
    ):
        assert ntfy("publish", *arguments).returncode == 0
    refused = ntfy("publish", "--delay=soon", posting)
    assert refused.returncode == 1
    assert "not a time" in refused.stderr
    first, log = map(json.loads, ntfy("subscribe", "--poll", "--since=1h30m", reading).stdout.splitlines())
    assert (first["message"], first["title"], first["priority"]) == (r"D:\new", "测试 Größe", 5)
    assert json.loads(first["actions"][0]["body"]) == {"q": '"hi"'}
    assert log["attachment"]["size"] == (tmp_path / "log.txt").stat().st_size


def test_the_server_of_ntfy_gives_the_values_that_we_expect() -> None:
    need("ntfy")
    with ntfy_server() as server, closing(HTTPConnection("127.0.0.1", server.port, timeout=30)) as client:
        for case in AS_IN_NTFY:
            headers = dict(header.split(b": ", 1) for header in case.headers)
            method, target = case.request.split(" ")
            client.request(method, target, case.body, headers)
            assert shown(client.getresponse().read(), case.wanted) == case.wanted, case


PYTHON_NTFY = """
import json, sys, time
from python_ntfy import NtfyClient, ViewAction
posting, reading = (NtfyClient("pyntfy", server=f"http://127.0.0.1:{port}") for port in sys.argv[1:])
sent = posting.send("hello", title="Hi", tags=["a"], actions=[ViewAction("Open", "https://a.b")])
end_s = time.monotonic() + 30  # the answer to a post does not wait for the other node
while not (read := reading.get_cached_messages()) and time.monotonic() < end_s:
    time.sleep(0.05)
print(json.dumps([sent, read]))
"""


def test_python_ntfy(nodes: list[NodeProcess]) -> None:
    """Post with python-ntfy on one node, and read with it on the other."""
    sent, read = python(PYTHON_NTFY, nodes[0].port, nodes[1].port)
    assert read == [sent]
    assert (sent["title"], sent["tags"], sent["actions"][0]["url"]) == ("Hi", ["a"], "https://a.b")


AIONTFY = """
import asyncio, json, sys
from aiontfy import Ntfy, Message, HttpAction, ViewAction
from aiontfy.exceptions import NtfyNotFoundPageError
from yarl import URL

async def main():
    posting, reading = (Ntfy(f"http://127.0.0.1:{port}") for port in sys.argv[1:])
    heard, is_open, page = [], asyncio.Event(), URL("https://a.b")
    def hear(notification):
        heard.append(notification)
        is_open.set()
    assert (await reading.account()).username == "*"
    async with asyncio.timeout(60):
        following = asyncio.create_task(reading.subscribe(["x", "y"], hear))
        await is_open.wait()
        sent = [await posting.publish(Message(
            topic="x", message="m", title="t", tags=["a"], priority=5, click=page, icon=page, markdown=True,
            sequence_id="s", actions=[ViewAction(label="v", url=page), HttpAction(label="h", url=page)],
        ))]
        sent += [await posting.clear("x", "s"), await posting.publish(Message(topic="y"))]
        sent += [await posting.delete("x", "s")]
        while len(heard) < 5:
            await asyncio.sleep(0.01)
    assert heard[1:] == sent, (heard, sent)
    assert (await posting.publish(Message(topic="z", filename="a.bin"), b"\\xff")).attachment.size == 1
    for wrong, error in (
        (posting.version(), NtfyNotFoundPageError),
    ):
        try:
            await wrong
        except error:
            continue
        raise AssertionError(error)
    following.cancel()
    await posting.close()
    await reading.close()
    print(json.dumps([notification.event for notification in heard]))

asyncio.run(main())
"""


def test_the_library_of_home_assistant(nodes: list[NodeProcess]) -> None:
    """Do what Home Assistant does: log in, follow two topics over a WebSocket, post, clear and delete."""
    assert python(AIONTFY, nodes[0].port, nodes[1].port) == [
        *("open", "message", "message_clear", "message", "message_delete")
    ]


NODE_JS = """
(async () => {
  const [posting, reading] = process.argv.slice(-2);
  const { publish } = await import("ntfy");
  const { EventSource } = await import("eventsource");
  const { WebSocket } = await import("ws");
  const socket = new WebSocket(`ws://127.0.0.1:${reading}/js/ws`);
  const bySocket = new Promise((resolve) => socket.on("message", (data) => {
    const message = JSON.parse(data);
    if (message.event === "message") resolve(message);
  }));
  const source = new EventSource(`http://127.0.0.1:${reading}/js/sse`);
  const bySource = new Promise((resolve) => { source.onmessage = ({ data }) => resolve(JSON.parse(data)); });
  await Promise.all([
    new Promise((resolve) => socket.on("open", resolve)),
    new Promise((resolve) => source.addEventListener("open", resolve)),
  ]);
  const server = `http://127.0.0.1:${posting}`;
  const sent = await publish({ server, topic: "js", message: "hello", priority: 4 });
  console.log(JSON.stringify([sent, await bySocket, await bySource]));
  process.exit(0);
})();
"""


def test_clients_in_javascript(nodes: list[NodeProcess]) -> None:
    """Post with the package `ntfy` of npm, and receive with an EventSource and a WebSocket."""
    sent, by_socket, by_source = javascript(NODE_JS, nodes[0].port, nodes[1].port)
    assert sent == by_socket == by_source
    assert (sent["message"], sent["priority"]) == ("hello", 4)
