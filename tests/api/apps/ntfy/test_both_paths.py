"""A publish or a poll has the same outcome on the fast path and through Quart."""

import base64
import json
from dataclasses import replace
from hashlib import sha256
from ipaddress import ip_network

import pytest

from api import Access, Credentials, HttpLimits, ServerStatistics
from api.apps.ntfy.publishing import Publishing
from api.http.fast_path import FAST_BYTES_MAX, parse_post
from api.http.http1 import GuardedH11
from api.http.reply import FastTopics
from api.http.state import ServerState
from node.schema.file_error import FileError
from tests.api.apps.ntfy import cases
from tests.api.live import live


def request(line, *headers, body=b"x"):
    host = [] if any(header.startswith(b"Host:") for header in headers) else [b"Host: localhost:1"]
    lines = [f"{line} HTTP/1.1".encode(), *host, b"Content-Length: %d" % len(body), *headers]
    return b"\r\n".join(lines) + b"\r\n\r\n" + body


def poll(target, *headers):
    return b"\r\n".join([f"GET {target} HTTP/1.1".encode(), b"Host: localhost:1", *headers]) + b"\r\n\r\n"


def parse(data):
    return parse_post(ServerState(HttpLimits(), fast_topics=FastTopics({"v1"}, None)), data)


def comparable(answer):
    if "ndjson" in answer.headers["content-type"]:
        lines = map(json.loads, answer.body.splitlines())
        unique = dict.fromkeys(("id", "time", "expires"))
        return answer.status, answer.headers | {"date": ""}, [line | unique for line in lines]
    body = json.loads(answer.body)
    for part in (body, *body.get("actions", ())):
        part.update(dict.fromkeys(part.keys() & {"id", "time", "expires"}))
    if "attachment" in body:
        body["attachment"].update(url=body["attachment"]["url"].split("/")[:3], expires=None)
    return answer.status, answer.headers | {"date": ""}, body


@pytest.fixture
async def on_both(monkeypatch, nursery):
    """Send requests to a node with the fast path and to one without. Return the answers, which are equal."""
    slow_requests, begin = [], GuardedH11._begin

    async def counting(self, head):
        slow_requests.append(head)
        await begin(self, head)

    monkeypatch.setattr(GuardedH11, "_begin", counting)

    async def send(requests, limits=None, files=False, **rules):
        outcomes = []
        for fast in (True, False):
            refusals = ServerStatistics()
            async with live(
                limits, access=Access(statistics=refusals, **rules), fast=fast, cluster="both-paths"
            ) as node:
                if files:
                    await nursery.start(node.node.run)
                client = await node.server.client()
                answers = [comparable(await client.ask(data)) for data in requests]
                stored = node.node.arrivals(0, 1000)
                outcomes.append((answers, len(stored), refusals, replace(node.server.statistics)))
            assert len(slow_requests) == (0 if fast else len(requests))
        slow_requests.clear()
        assert outcomes[0] == outcomes[1]
        return outcomes[0][0]

    return send


def statuses(answers):
    return [status for status, _, _ in answers]


@pytest.mark.heavy
async def test_messages_and_errors(on_both):
    lists = [found for name, found in vars(cases).items() if name.isupper() and isinstance(found, list)]
    sent = [request(case.request, *case.headers, body=case.body) for found in lists for case in found]
    sent = [data for data in sent if (post := parse(data)) and post.path.split("/")[1] in ("", "t")]
    assert len(sent) > 50
    sent += [
        request("PUT /t?Title=K%C3%BCche&tags=a&tags=b&p=5", b"Dayfly-Click: https://a.lan"),
        request("POST /t/series", b"X-Title:  a \t", b"Cache: no"),
        request("POST /t?", body=b""),
        request("PUT /?title=a", body=b'{"topic":"t"}'),
        request("POST /", body=b'{"topic":"v1"}'),
        request("POST /t?title=%81%00%ff"),
        request("POST /t", b"Origin: https://other.example"),
        request("POST /t", b"Host: other.example"),
    ]
    assert {200, 400, 403} <= set(statuses(await on_both(sent)))


async def test_polls(on_both):
    sent = [
        request("POST /t?title=one"),
        request("POST /u?title=two"),
        poll("/t/json?poll=1"),
        poll("/t,u/json?since=all&poll=1&delay=1m", b"Origin: http://localhost:1"),
        poll("/t,u/json?poll=1", b"X-Title: two"),
        poll("/v/json?poll=1"),
        poll("/t/json?poll=1&since=then"),
        poll("/t,v1/json?poll=1"),
    ]
    answers = (await on_both(sent))[2:]
    titles = [[message["title"] for message in body] for _, _, body in answers[:4]]
    assert titles == [["one"], ["one", "two"], ["two"], []]
    assert statuses(answers[4:]) == [400, 400]


async def test_a_poll_needs_the_right_to_read(on_both):
    credentials = Credentials(write_token=sha256(b"pen").digest(), read_token=sha256(b"eye").digest())
    sent = [poll("/t/json?poll=1"), poll("/t/json?poll=1", b"Authorization: Bearer eye")]
    assert statuses(await on_both(sent, credentials=credentials)) == [401, 200]


@pytest.mark.heavy
async def test_a_poll_that_must_be_streamed_goes_on_to_quart():
    async with live(fast=True) as node:
        client = await node.server.client()
        for number in range(60):
            await client.ask(request("POST /t", body=b"%04d" % number * 1000))
        for target in ("/t/json?poll=1", "/t/json?poll=1&scheduled=1"):
            answer = await client.ask(poll(target))
            assert answer.headers["transfer-encoding"] == "chunked"
            texts = [json.loads(line)["message"] for line in answer.body.splitlines()]
            assert texts == [f"{number:04}" * 1000 for number in range(60)]


@pytest.mark.heavy
async def test_attachments(on_both):
    picture = b"\x89PNG\r\n\x1a\n" + bytes(100)
    sent = [
        request("PUT /t", b"Message: look", body=picture),
        request("POST /t?filename=a.txt", b"X-Forwarded-Proto: https"),
        request("POST /t", b"Attach: https://a.lan/b.png"),
    ]
    shown = [
        (body["attachment"]["name"], body["attachment"]["url"])
        for _, _, body in await on_both(sent, files=True)
    ]
    assert shown == [
        ("attachment.png", ["http:", "", "localhost:1"]),
        ("a.txt", ["https:", "", "localhost:1"]),
        ("b.png", ["https:", "", "a.lan"]),
    ]


@pytest.mark.heavy
async def test_credentials_and_guesses(on_both):
    credentials = Credentials(write_token=sha256(b"pen").digest(), read_token=sha256(b"eye").digest())
    right, page = b"Authorization: Bearer pen", b"Origin: https://page.example"
    sent = [
        request("POST /t", page),
        request("POST /t", right, page),
        request("PUT /t", b"Authorization: Basic " + base64.b64encode(b":pen")),
        request("POST /t?auth=" + base64.urlsafe_b64encode(b"Bearer pen").decode()),
        request("POST /t", b"Authorization: Bearer eye"),
        *[request("POST /t", b"Authorization: Bearer no")] * 10,
        request("POST /t", right),
    ]
    origins = frozenset({"https://page.example"})
    answers = await on_both(sent, credentials=credentials, origins_allowed=origins)
    assert statuses(answers) == [401, 200, 200, 200, 403, *[401] * 10, 429]


async def test_each_client_of_a_proxy_has_its_rate(on_both):
    sent = [request("POST /t", b"X-Forwarded-For: 192.0.2.%d" % last) for last in (1, 1, 2)]
    answers = await on_both(sent, posts_per_s=0.001, trusted_proxies=[ip_network("127.0.0.1")])
    assert statuses(answers) == [200, 429, 200]


async def test_the_memory_for_bodies(on_both):
    sent = [request("POST /t"), request("POST /t", body=b"x" * 11)]
    assert statuses(await on_both(sent, HttpLimits(bodies_bytes_max=10))) == [200, 503]


@pytest.mark.heavy
async def test_the_base_url_and_failures(on_both, monkeypatch):
    async def publish(self, sent):
        raise FileError("busy", sent.base_url()) if sent.topic == "url" else RuntimeError()

    monkeypatch.setattr(Publishing, "publish", publish)
    sent = [request("POST /url"), request("POST /url", b"X-Forwarded-Proto: https"), request("POST /bug")]
    answers = await on_both(sent)
    assert statuses(answers) == [503, 503, 500]
    assert "http://localhost:1" in answers[0][2]["error"]
    assert "https://localhost:1" in answers[1][2]["error"]


@pytest.mark.parametrize(
    "data",
    [
        *map(request, ("POST /v1", "POST /v1/files", "POST //t", "POST /%74", "POST /t/", "POST /a,b")),
        *map(request, ("PUT /t/s/clear", "DELETE /t/s", "POST /t?m=ü", "POST /t?m=a#b", "POST /" + "t" * 65)),
        *map(poll, ("/t/json", "/t/json?apoll=1", "/t/json?poll=10", "/t/sse?poll=1", "/v1/json?poll=1")),
        request("GET /t/json?poll=1"),
        request("POST /t", b"Tags: a", b"Tags: b"),
        request("POST /t", b"Expect: 100-continue"),
        request("POST /t", body=bytes(FAST_BYTES_MAX + 1)),
    ],
    ids=lambda data: repr(data[:20]),
)
def test_unusual_requests_are_left_to_quart(data):
    assert parse(data) is None
