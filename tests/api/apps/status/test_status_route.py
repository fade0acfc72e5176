"""`GET /v1/status` on a node in the test process, whose clock the tests set."""

import json
from dataclasses import replace

import msgspec
import pytest

from cluster.status import PeerView
from dayfly.cli.doctor import contents
from dayfly.cli.doctor.node_state import NodeState
from node.admission import PostedRecord
from node.apps.alerts.checks.schedule import Schedule
from node.node import Node
from node.schema.notify import RuleView, SenderView
from node.schema.schedule_words import schedule_text
from tests.api.access.sites import ADMIN, ready, site  # noqa: F401 - a fixture

NAS = PeerView("a" * 32, "nas", "", "", "up", member="a" * 16, down_after_s=30)
DESK = replace(NAS, id="d" * 32, name="desk", member="d" * 16)
LAPTOP = replace(NAS, id="c" * 32, name="laptop", member="c" * 16, down_after_s=None)


def gone(peer, state="lost"):
    return replace(peer, state=state, left_s=1.0)


def show_peers(monkeypatch, node, *peers):
    status = replace(node.cluster.status(), peers=list(peers))
    monkeypatch.setattr(node.cluster, "status", lambda: status)


async def line(it, token=ADMIN):
    status = await it.get_json(token, "/v1/status")
    return status["ok"], status["summary"]


async def rows(it, kind, *fields, token=ADMIN):
    found = (await it.get_json(token, "/v1/status"))[kind]
    return [tuple(row[field] for field in ("name", "state", *fields)) for row in found]


async def report(it, name, query="in=1h"):
    assert await it.status(ADMIN, f"PUT /v1/series/{name}?back=back&{query}", "silent\nmore") < 300


async def test_the_answer_follows_reports_pauses_and_the_mere_time(monkeypatch):
    async with site() as it:
        assert await line(it) == (True, "Nothing is watched yet")
        for name, query in (("a/up", "in=9h"), ("b/late", "in=10s"), ("c/failed", "in=9h")):
            await report(it, name, query)
        assert await line(it) == (True, "All fine: 3 checks, 1 machine")
        await report(it, "c/failed", "in=9h&failure=broke%0Amore")
        assert await line(it) == (False, "1 failed")
        now_ms = it.node.wall_ms()
        monkeypatch.setattr(it.node, "wall_ms", lambda: now_ms + 11_000)
        assert await line(it) == (False, "1 failed, 1 late")
        assert await rows(it, "checks", "text") == [
            ("c/failed", "failed", "broke"),
            ("b/late", "late", "silent"),
            ("a/up", "up", ""),
        ]
        assert await it.status(ADMIN, f"DELETE /v1/records/{it.node.series.newest('c/failed').id}") == 200
        assert (await rows(it, "checks", "text"))[0] == ("c/failed", "failed", "")
        for name in ("b/", "c/"):
            assert await it.status(ADMIN, f"PUT /v1/pauses/{name}?for=10s") == 200
        assert await line(it) == (True, "All fine: 3 checks, 1 machine (2 paused)")
        monkeypatch.setattr(it.node, "wall_ms", lambda: now_ms + 21_000)
        assert await line(it) == (False, "1 failed, 1 late")


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("peers", "paused", "expected", "limited"),
    [
        ((NAS, gone(LAPTOP)), "", (True, "All fine: 3 machines"), True),
        ((gone(NAS, "stopped"), DESK), "", (False, "nas down"), True),
        ((gone(NAS), LAPTOP), "", (False, "nas down"), False),
        ((gone(NAS), gone(DESK)), "", (False, "desk and nas down, pi may be cut off"), False),
        ((gone(NAS),), "nodes/nas", (True, "All fine: 2 machines (1 paused)"), True),
    ],
)
async def test_machines(monkeypatch, peers, paused, expected, limited):
    """`limited` is `ok` for a token that may read no machine."""
    async with site(name="pi") as it:
        show_peers(monkeypatch, it.node, *peers)
        if paused:
            it.node.checks.pause(paused, it.node.wall_ms() + 3_600_000, it.node.wall_ms())
        assert await line(it) == expected
        ok, summary = await line(it, it.token("jobs", read=("jobs/",)))
        assert ok == limited
        assert "nas" not in summary


async def test_a_node_that_cannot_vouch_for_its_rows_is_not_fine(monkeypatch):
    async with site(name="pi", records_max="3") as it:
        with monkeypatch.context() as patch:
            patch.setattr(Node, "ready", False)
            assert await line(it) == (False, "pi is catching up")
        with monkeypatch.context() as patch:
            patch.setattr(type(it.node.cluster), "isolated", True)
            assert await line(it) == (False, "pi may be cut off")
        with monkeypatch.context() as patch:
            patch.setattr(it.node.clock_watch, "error", lambda: "a wrong clock")
            assert await line(it) == (False, "pi refuses posts")
            assert "a wrong clock" in json.dumps(await it.get_json(ADMIN, "/v1/status"))
        assert (await line(it))[0]
        it.node.submit_many([PostedRecord("x")] * 3)
        assert await line(it) == (False, "pi refuses posts")


async def test_a_limited_token_learns_nothing_of_the_rest(monkeypatch):
    async with site(name="pi") as it:
        show_peers(monkeypatch, it.node, gone(NAS), DESK)
        await report(it, "jobs/a")
        await report(it, "secret/a", "in=1h&failure=broke")
        rule = RuleView("hook", "http://127.0.0.1:1", [], 1, 0, "failing", "", [], 0, None, "", None)
        monkeypatch.setattr("api.apps.status.board.rule_views", lambda node: [rule])
        assert await line(it) == (False, "1 failed, nas down, hook failing")
        assert await rows(it, "destinations", "url") == [("hook", "failing", "http://127.0.0.1:1")]
        reader = it.token("all", read=("",))
        assert await rows(it, "destinations", "url", token=reader) == [("hook", "failing", "")]
        limited = it.token("jobs", read=("jobs/", "nodes/desk"))
        assert await line(it, limited) == (True, "All fine: 1 check, 1 machine")
        before = await it.ask(limited, "GET /v1/status")
        assert [word for word in (b"secret", b"nas", b"hook") if word in before.body] == []
        await report(it, "secret/b")
        assert (
            await it.status(limited, "GET /v1/status", "", f"If-None-Match: {before.headers['etag']}") == 304
        )


@pytest.mark.parametrize("path", ["/v1/status", "/v1/warnings"])
async def test_only_the_administrator_learns_a_destination_from_its_errors(monkeypatch, path):
    url, error = "https://hidden.test", "https://hidden.test answered 503"
    nodes = [SenderView("a", ""), SenderView("b", error)]
    rules = [RuleView(state, url, [], 1, 0, state, "a", nodes, 0, 2, error, 1) for state in ("up", "failing")]
    for module in ("api.apps.status.board", "api.apps.notify.routes"):
        monkeypatch.setattr(f"{module}.rule_views", lambda node: rules)
    async with site() as it:
        assert error in json.dumps(await it.get_json(ADMIN, path))
        told = json.dumps(await it.get_json(it.token("all", read=("",)), path))
        assert "hidden" not in told
        assert "the service answered 503" in told


async def test_the_row_of_a_failed_ping_shows_the_end_of_its_log():
    async with site() as it:
        await report(it, "job", "in=9h&failure=job%20failed%0Acopying%0Adisk%20full")
        assert await rows(it, "checks", "text") == [("job", "failed", "disk full")]


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("changes", "warning"),
    [
        ({"heard_in_vain": {"192.0.2.1:7946": "timed out"}}, "this node hears 1 node and cannot connect"),
        ({"isolated": True, "peers": [gone(replace(LAPTOP, member=""))]}, "should have peers and has none"),
        ({"isolated": True, "peers": [gone(LAPTOP)]}, ""),
        ({"peers": [LAPTOP] * 128}, "has reached its limit of 128 links"),
        ({"peers": [LAPTOP] * 127 + [replace(LAPTOP, state="member")]}, ""),
    ],
)
async def test_missing_links_are_warnings(monkeypatch, changes, warning):
    async with site() as it:
        status = replace(it.node.cluster.status(), **changes)
        monkeypatch.setattr(it.node.cluster, "status", lambda: status)
        found = [each["found"] for each in (await it.get_json(ADMIN, "/v1/status"))["warnings"]]
        assert warning in "".join(found)
        assert bool(found) == bool(warning)
        assert (await it.get_json(it.token("some", read=("a/",)), "/v1/status"))["warnings"] == []


async def test_status_and_doctor_call_the_same_store_full():
    async def verdicts():
        state = msgspec.convert(await it.get_json(ADMIN, "/v1/node"), NodeState)
        return (await line(it))[1] == "pi refuses posts", contents._store(state).level == "bad"

    async with site(name="pi", bytes_max="2MiB") as it:
        for room, is_full in ((40_000, False), (20_000, True), (1000, True)):
            while (store := it.node.store_statistics()).bytes_max - store.bytes > room:
                it.node.submit_many([PostedRecord("x" * ((store.bytes_max - store.bytes) // 4))])
            assert await verdicts() == (is_full, is_full), room
    async with site(name="pi", records_max="1") as it:
        assert await it.status(ADMIN, "POST /v1/records?id=a", "x") == 201
        assert await it.status(ADMIN, "DELETE /v1/records/a") == 200
        assert await verdicts() == (True, True), "a tombstone takes room too"


async def test_no_answer_reads_the_store_and_an_unchanged_one_reads_no_check(monkeypatch):
    async with site() as it:
        await report(it, "jobs/a")
        assert await it.status(ADMIN, "POST /v1/ping/jobs/a/fail", "broke") == 200
        with monkeypatch.context() as patch:
            for name in dir(it.node._store):
                if callable(getattr(it.node._store, name)) and name[0] != "_" and name != "statistics":
                    patch.setattr(it.node._store, name, None)
            first = await it.ask(ADMIN, "GET /v1/status")
            assert json.loads(first.body)["checks"][0]["text"] == "broke"
            patch.setattr(it.node.checks, "status", None)
            unless = f"If-None-Match: {first.headers['etag']}"
            assert await it.status(ADMIN, "GET /v1/status", "", unless) == 304
        await report(it, "jobs/a")
        assert await it.status(ADMIN, "GET /v1/status", "", unless) == 200


@pytest.mark.parametrize(
    ("schedule", "text"),
    [
        (Schedule(93_600_000), "every 26 h"),
        (Schedule(90_000), "every 90 s"),
        (Schedule(8 * 86_400_000), "every 8 days"),
        (Schedule(0, "5 2 * * *", 600_000, "Asia/Tokyo"), "daily at 02:05 (Asia/Tokyo), 10 min grace"),
        (Schedule(0, "5 2 * * 1", 3_600_000), "cron 5 2 * * 1 (UTC), 1 h grace"),
    ],
)
def test_a_schedule_in_words(schedule, text):
    assert schedule_text(schedule) == text
