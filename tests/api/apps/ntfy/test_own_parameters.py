"""A topic follows the node's own `ttl`, and takes no failed job for a success."""

import json

import pytest

from tests.api.access.endpoints import ADMIN, private_node
from tests.api.apps.ntfy.client import ask, events
from tests.api.live import live


async def polled(node):
    return events(await ask(node, "GET", "/t/json?poll=1"))


@pytest.mark.parametrize(
    ("target", "headers", "life_s"),
    [
        ("/t?ttl=10m", (), 600),
        ("/t/code?TTL=600", (), 600),
        ("/t", ("Dayfly-TTL: 10m",), 600),
        ("/t?ttl=1m", (), 59),
        ("/t", ("TTL: 0",), 86_400),
        ("/t?ttl=", (), 86_400),
    ],
)
async def test_a_message_lives_as_long_as_it_asks(target, headers, life_s):
    async with live() as node:
        assert (await ask(node, "POST", target, *headers, body=b"code 4711")).status == 200
        assert [message["expires"] - message["time"] for message in await polled(node)] == [life_s]


async def test_an_attachment_ends_with_its_message():
    async with private_node() as it:
        message = await it.json("PUT /t?ttl=10m&filename=a.txt", ADMIN, b"code")
        assert message["attachment"]["expires"] - message["time"] == 600


async def test_a_scheduled_message_keeps_its_ttl():
    async with live() as node:
        message = json.loads((await ask(node, "POST", "/t?in=1h&ttl=10m", body=b"code")).body)
        assert message["expires"] - message["time"] == 600


@pytest.mark.parametrize("query", ["ttl=0", "ttl=soon", "ttl=30d", "ttl=30s&in=1h", "ttl=30s&cache=no"])
async def test_a_ttl_that_cannot_be_followed_is_an_error_but_costs_no_alarm(query):
    async with live() as node:
        answer = await ask(node, "POST", f"/t?{query}", body=b"fire")
        assert (answer.status, b"was published without it" in answer.body) == (400, True)
        records = json.loads((await ask(node, "GET", "/v1/records")).body)["records"]
        waiting = [plan.raw for plan in node.node.plans.waiting()]
        assert [*(record["raw"] for record in records), *waiting] == ["fire"]


@pytest.mark.parametrize("values", [0, 1])
async def test_an_exit_code_fails_the_check_of_that_name(values):
    async with live() as node:
        await ask(node, "PUT", f"/v1/series/t/copy?in=1h&back=up&values={values}", body=b"silent")
        assert (await ask(node, "POST", "/t/copy?exit=0", body=b"done")).status == 200
        assert node.node.checks.status("t/copy", node.node.wall_ms()).state == "up"
        answer = await ask(node, "POST", "/t/copy?exit=3", body=b"disk full")
        assert (answer.status, b"/v1/ping/" in answer.body) == (400, True)
        assert node.node.checks.status("t/copy", node.node.wall_ms()).state == "failed"
        assert (await polled(node))[-1]["message"].endswith("code 3\ndisk full")


async def test_a_message_with_an_exit_code_still_reaches_the_phone_without_a_check():
    async with live() as node:
        assert (await ask(node, "POST", "/t?exit=3", body=b"one")).status == 200
        assert (await ask(node, "POST", "/t/copy?exit=3&message=two")).status == 400
        assert [message["message"][-3:] for message in await polled(node)] == ["one", "two"]
