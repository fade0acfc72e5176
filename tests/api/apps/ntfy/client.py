"""Publish, poll and follow as a client of ntfy does."""

import json
from typing import Any

from cluster.protocol.messages import WireRecord
from node.node import Node
from tests.api.live import Lines, Live
from tests.api.rawhttp import Answer


async def ask(node: Live, method: str, target: str, *headers: str, body: bytes = b"") -> Answer:
    """Send one request on a connection of its own."""
    client = await node.server.client()
    lines = "".join(
        f"{header}\r\n" for header in ("Host: 127.0.0.1", f"Content-Length: {len(body)}", *headers)
    )
    await client.say(f"{method} {target} HTTP/1.1\r\n{lines}\r\n".encode("latin-1") + body)
    return await client.answer(head_only=method == "HEAD")


async def follow(node: Live, target: str, *headers: str) -> Lines:
    """Follow topics as lines of JSON. Return when the first event has arrived, which must be `open`."""
    client = await node.get(target, *headers)
    assert (await client.until(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
    lines = Lines(client)
    assert (await lines.event())["event"] == "open"
    return lines


def events(answer: Answer) -> list[dict[str, Any]]:
    """Return the events in the answer to a poll."""
    assert answer.status == 200, answer
    return [json.loads(line) for line in answer.body.splitlines()]


def copy(source: Node, target: Node, *, hidden: bool = True) -> None:
    records = [r for r in source.page(b"", 100) if hidden or not r.id.startswith(".")]
    target.admit([WireRecord(r.id, r.raw, r.signature, r.time_stamp, r.label) for r in records], "peer")


async def say(node: Live, method: str, target: str, text: str = "") -> dict:
    answer = await ask(node, method, target, body=text.encode())
    assert answer.status in (200, 201), answer
    return json.loads(answer.body)


async def replayed(node: Live, since: str) -> list[str]:
    """Reconnect, and return each text or `EVENT SEQUENCE_ID` that comes before a new message."""
    stream = await follow(node, f"/alerts,last/json?since={since}")
    last, found = await say(node, "POST", "/last"), []
    while (event := await stream.event())["id"] != last["id"]:
        if event["topic"] == "alerts":
            found.append(event.get("message") or f"{event['event']} {event['sequence_id']}")
    return found
