"""Some clients split an answer at every Unicode line break, as `str.splitlines` does."""

import json

import pytest

from node.process.terminal import shown_json
from tests.api.apps.ntfy.client import ask
from tests.api.live import live, post

TEXT = "a\u2028b\u2029c\x85d\\\u2028…"


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("target", "accept", "field"),
    [
        ("/t/json?poll=1", "*/*", "message"),
        ("/t/sse?poll=1", "*/*", "message"),
        ("/v1/records", "application/x-ndjson", "raw"),
        ("/v1/stream?since=all", "application/x-ndjson", "raw"),
        ("/v1/stream?since=all", "text/event-stream", "raw"),
    ],
)
async def test_an_event_is_one_line(target, accept, field):
    async with live() as it:
        post(it.node, TEXT, "t/x")
        client = await it.get(target, f"Accept: {accept}")
        received = await client.until("…".encode()) + await client.until(b"}\n")
        line = received.decode().splitlines()[-1]
        assert json.loads(line.removeprefix("data: "))[field] == TEXT


async def test_a_raw_message_is_one_line():
    async with live() as it:
        post(it.node, TEXT, "t/x")
        assert (await ask(it, "GET", "/t/raw?poll=1")).body.decode() == "a b c d\\ …\n"


def test_a_command_prints_one_line_into_a_pipe(capsys):
    (line,) = shown_json(json.dumps(TEXT, ensure_ascii=False).encode()).decode().splitlines()
    assert json.loads(line) == TEXT
