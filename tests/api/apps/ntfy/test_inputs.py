"""What people send to ntfy's routes arrives as it was meant, or is refused with the cause."""

import json
from hashlib import sha256

import pytest

from api import Access, Credentials
from tests.api.apps.ntfy.arrivals import arrive
from tests.api.apps.ntfy.cases import AS_IN_NTFY, BEYOND_NTFY, REFUSED, shown
from tests.api.apps.ntfy.client import ask, events, follow
from tests.api.live import live


async def send(node, case):
    headers = [header.decode("latin-1") for header in case.headers]
    return await ask(node, *case.request.split(" "), *headers, body=case.body)


async def texts(node, target):
    return [message["message"] for message in events(await ask(node, "GET", target))]


@pytest.mark.heavy
@pytest.mark.parametrize("cases", [AS_IN_NTFY, BEYOND_NTFY], ids=["as in ntfy", "beyond ntfy"])
async def test_a_message_arrives_as_it_was_meant(cases):
    async with live() as node:
        answers = [await send(node, case) for case in cases]
        got = [(case, shown(answer.body, case.wanted)) for case, answer in zip(cases, answers, strict=True)]
        assert [(case, fields) for case, fields in got if fields != case.wanted] == []
        sent = [{k: v for k, v in json.loads(a.body).items() if k != "warning"} for a in answers]
        assert events(await ask(node, "GET", "/t/json?poll=1")) == sent


@pytest.mark.heavy
async def test_a_refusal_names_the_cause():
    async with live() as node:
        wrong = []
        for case in REFUSED:
            answer, (code, cause) = await send(node, case), case.wanted
            error = json.loads(answer.body)
            if (answer.status, error.get("code")) != (code // 100, code) or cause not in error["error"]:
                wrong.append((case.request, case.wanted, error))
        assert (wrong, len(node.node)) == ([], 0)
        assert b"cannot be a topic" in (await ask(node, "GET", "/status/json")).body


async def test_head_posts_nothing():
    async with live() as node:
        for route in ("trigger", "send", "publish?message=hi"):
            assert (await ask(node, "HEAD", f"/t/{route}")).status == 404
        assert len(node.node) == 0


async def test_a_server_address_that_ends_with_a_slash_does_not_skip_the_write_token():
    async with live(access=Access(credentials=Credentials(write_token=sha256(b"pen").digest()))) as node:
        for target in ("//t/trigger", "///t/publish?message=hi", "/%2Ft/send"):
            assert (await ask(node, "GET", target)).status == 401
        assert len(node.node) == 0
        assert (await ask(node, "GET", "//t/trigger", "Authorization: Bearer pen")).status == 200


async def test_a_priority_is_stored_as_sent_and_read_as_meant():
    levels = {"urgent": 5, "HIGH": 4, "5": 5, "Min": 1, "2": 2, "asap": None}
    async with live() as node:
        for sent in levels:
            await ask(node, "PUT", f"/v1/records/t/{sent}", f"Dayfly-Priority: {sent}", body=sent.encode())
            record = json.loads((await ask(node, "GET", f"/v1/records/t/{sent}")).body)
            assert record["attributes"] == {"priority": sent}
        polled = events(await ask(node, "GET", "/t/json?poll=1"))
        assert {message["message"]: message.get("priority") for message in polled} == levels
        assert await texts(node, "/t/json?poll=1&priority=4,5") == ["urgent", "HIGH", "5"]
        assert await texts(node, "/t/json?poll=1&Priority=Urgent,default") == ["urgent", "5", "asap"]


async def test_filters_are_decoded_like_messages():
    async with live() as node:
        for title in ("other", "T%C3%BCr"):
            await ask(node, "POST", f"/t?title={title}")
        for sent in ("title=T%C3%BCr", "Title=T%C3%BCr"):
            assert [m["title"] for m in events(await ask(node, "GET", f"/t/json?poll=1&{sent}"))] == ["Tür"]
            assert (await (await node.websocket(f"/t/ws?poll=1&{sent}")).json())["title"] == "Tür"
        assert (await ask(node, "GET", "/t/json?poll=1&title=T%FCr")).status == 400


async def test_since_takes_durations_as_go_writes_them():
    async with live() as node:
        arrive(node.node, 2 * 3600, 80 * 60, 10)
        for since, count in {"1h30m": 2, "1.5h": 2, "24h0m0s": 3, "1m30s": 1, "0.5d": 3}.items():
            assert len(await texts(node, f"/t/json?poll=1&since={since}")) == count


async def test_since_latest_sends_one_message_of_each_topic():
    async with live() as node:
        for text in ("a1", "b1", "b2", "b3"):
            await ask(node, "POST", f"/{text[0]}", body=text.encode())
        assert await texts(node, "/a,b,c/json?poll=1&since=latest") == ["a1", "b3"]
        stream = await follow(node, "/a,b/json?since=latest")
        await ask(node, "POST", "/b", body=b"b4")
        assert [(await stream.event())["message"] for _ in range(3)] == ["a1", "b3", "b4"]
        newest, _ = arrive(node.node, 10, 500)
        assert [m["id"] for m in events(await ask(node, "GET", "/t/json?poll=1&since=latest"))] == [newest]


async def test_an_uncached_message_is_streamed_but_not_polled():
    async with live() as node:
        stream = await follow(node, "/t/json")
        await ask(node, "PUT", "/v1/records/t/short?ttl=60s", body=b"kept")
        await ask(node, "POST", "/t", "Cache: no", body=b"1")
        await ask(node, "POST", "/t?cache=off", body=b"2")
        await ask(node, "POST", "/", body=b'{"topic":"t","message":"3","Cache":"no"}')
        assert [(await stream.event())["message"] for _ in range(4)] == ["kept", "1", "2", "3"]
        for since in ("all", "latest"):
            assert await texts(node, f"/t/json?poll=1&since={since}") == ["kept"]
