"""A post with `?wait=` has the same answer on the fast path and through Quart."""

import json
from contextlib import asynccontextmanager

import pytest
import trio

from api.http.fast_path import parse_post
from api.http.http1 import GuardedH11
from api.http.limits import HttpLimits
from api.http.params import Wait
from api.http.reply import WaitingHandler
from api.http.state import ServerState
from api.publish import publish_with_receipt
from cluster.protocol.codec import FrameReader
from cluster.protocol.messages import Confirm, Held, Push
from node.admission import PostedRecord
from tests.api.access.sites import JSON, NDJSON, site
from tests.api.rawhttp import post
from tests.cluster.peer import ScriptedPeer, until

VARYING = ("time_stamp", "expires_at", "digest", "ms")


def parse(target, *headers):
    routes = {b"/v1/records": WaitingHandler(print), b"/postNewData": print}
    return parse_post(ServerState(HttpLimits(), fast_routes=routes), post(b"x", target, *headers))


@pytest.mark.parametrize(
    ("query", "wait"),
    [
        ("wait=2", Wait(2, 2.0)),
        ("wait=all&timeout=2000ms", Wait(None, 2.0)),
        ("timeout=500ms&wait=17", Wait(17, 0.5)),
        ("wait=%32&timeout=0", Wait(2, 0.0)),
    ],
)
def test_a_query_that_only_waits_is_fast(query, wait):
    assert parse(f"/v1/records?{query}").wait == wait


def test_other_queries_and_wrong_values_are_left_to_quart():
    others = ["", "timeout=1s", "Wait=2", "wait=2&wait=3", "wait=2&ttl=1h", "wait=2&timeout=2001ms"]
    wrong = ["wait", "wait=0", "wait=two", "wait=%ff", "wait=2#", "wait=2&timeout=", "wait=2&timeout=soon"]
    assert [query for query in (*others, *wrong) if parse(f"/v1/records?{query}")] == []
    assert parse("/postNewData?wait=2") is None
    assert parse("/v1/records?wait=2", b"Dayfly-Title: a") is None
    assert parse("/v1/records?wait=2", b"Title: a") is None


def comparable(answer):
    def steady(fields):
        return {name: value for name, value in fields.items() if name not in VARYING}

    lines = [json.loads(line, object_hook=steady) for line in answer.body.splitlines()]
    return answer.status, answer.headers | {"date": "", "content-length": ""}, lines


@asynccontextmanager
async def site_with_peer(*, fast):
    async with site(fast=fast, name="here") as it, trio.open_nursery() as nursery:
        await nursery.start(it.node.run)
        peer = await ScriptedPeer.linked(it.node)
        yield it, peer, nursery
        await peer.stream.aclose()
        nursery.cancel_scope.cancel()


async def confirm_one(peer):
    while not isinstance(confirm := await peer.receive(), Confirm):
        assert confirm is not None, "the node has closed the link"
    await peer.send(Held(confirm.origin, confirm.number, [1]))


async def revoke_during_wait(it):
    await until(lambda: it.node.waiters.waiting_records, "the post waits")
    it.revoke("poster")


async def test_the_answers_equal_those_of_quart(monkeypatch):
    slow_requests, begin = [], GuardedH11._begin

    async def counting(self, head):
        slow_requests.append(head)
        await begin(self, head)

    monkeypatch.setattr(GuardedH11, "_begin", counting)
    outcomes = []
    for fast in (True, False):
        async with site_with_peer(fast=fast) as (it, peer, nursery):
            token = it.token("poster", post=("in/",))
            waits, times_out = "POST /v1/records?wait=2", "POST /v1/records?wait=all&timeout=10ms"
            nursery.start_soon(confirm_one, peer)
            answers = [
                await it.ask(token, waits, {"id": "in/held", "raw": "x"}),
                # From here on the peer is silent, like a frozen one.
                await it.ask(token, times_out, {"id": "in/alone", "raw": "x", "colour": "red"}),
                await it.ask(token, times_out, '{"id": "in/line", "raw": "x"}\nno json', NDJSON),
                await it.ask(token, waits, {"id": "in/held", "raw": "other"}),
                await it.ask(token, waits, {"id": "out/a", "raw": "x"}),
                await it.ask(token, waits, "{", JSON),
                await it.ask(token, waits, ""),
                await it.ask(None, waits, "x"),
            ]
            nursery.start_soon(revoke_during_wait, it)
            answers.append(await it.ask(token, waits, {"id": "in/revoked", "raw": "x"}))
            assert it.node.waiters.waiting_records == 0
        assert len(slow_requests) == (0 if fast else len(answers))
        outcomes.append([comparable(answer) for answer in answers])
    assert outcomes[0] == outcomes[1]
    assert [status for status, _, _ in outcomes[0]] == [201, 202, 400, 409, 403, 400, 400, 401, 401]


async def test_records_and_their_questions_share_writes(monkeypatch):
    """Posts that arrive together leave in one write with their questions, however slow the machine is."""
    monkeypatch.setattr("cluster.links.link.BUSY_S", -1)
    monkeypatch.setattr("eventbus.pacer.BUSY_S", -1)
    async with site_with_peer(fast=True) as (it, _, _):
        (link,) = it.node.cluster.links.values()
        await until(lambda: link.is_idle, "the link is idle")
        writes, seal = [], link.connection.seal

        def noting(frames):
            kinds = map(type, FrameReader().feed(frames))
            writes.append([kind for kind in kinds if kind in (Push, Confirm)])
            return seal(frames)

        monkeypatch.setattr(link.connection, "seal", noting)
        async with trio.open_nursery() as posts:
            for _ in range(3):
                posts.start_soon(publish_with_receipt, it.node, PostedRecord("text"), Wait(2, 0.01))
    assert [kinds for kinds in writes if Push in kinds] == [[Confirm] * 3 + [Push] * 3]
