"""`GET /v1/topics` counts what a reader sees."""

import json
import random
from collections import Counter

import pytest

from api.access.grant import ALL, Grant
from api.apps.dashboard.topics import KEYS_MAX, TOPICS_MAX
from api.http.limits import HttpLimits
from cluster.protocol.messages import WireRecord
from eventbus import RecordExpired
from node.process.clock import system_wall_ms
from tests.api.live import live
from tests.api.nodes import lone_node
from tests.api.routes.filled import Filled


def test_hidden_records_and_older_values_do_not_count_and_the_answer_is_bounded():
    with lone_node() as node:
        assert node.ask("PUT", "/v1/series/backups/nightly?in=26h&back=back", "no backup").status == 201
        assert node.get("/v1/topics") == {"topics": [], "more": False, "records": 0, "next_expiry": None}
        node.post("no topic", "plain")
        node.post_batch([str(n) for n in range(KEYS_MAX + 1)], "logs/deep/")
        for raw in "123":
            node.ask("PUT", "/v1/series/home/temp", raw)
        answer = node.get("/v1/topics")
        counts = [(t["prefix"], t["records"], len(set(t["latest"]))) for t in answer["topics"]]
        assert counts == [("", 1, 1), ("home/", 1, 1), ("logs/", KEYS_MAX + 1, KEYS_MAX)]
        assert answer["next_expiry"] == node.get("/v1/records/plain")["expires_at"]
        for n in range(TOPICS_MAX):
            node.post("x", f"t{n}/1")
        answer = node.get("/v1/topics")
        assert (len(answer["topics"]), answer["more"]) == (TOPICS_MAX, True)
        assert answer["records"] == KEYS_MAX + 3 + TOPICS_MAX


@pytest.mark.heavy
@pytest.mark.parametrize("allowed", [ALL, ("a/x", "b")])
async def test_the_counts_agree_with_the_list_through_all_changes(allowed, monkeypatch):
    chance, now = random.Random(1), system_wall_ms()
    monkeypatch.setattr("node.process.clock._wall_ms", lambda: now)
    monkeypatch.setattr(Grant, "require_narrowed", lambda *_: allowed)
    monkeypatch.setattr("api.apps.dashboard.topics.PIECE_RECORDS", 3)
    labels = ["", "series: x\n", "series: y\n", "ends: delete\nseries: x\n", "ends: clear\nseries: y\n"]
    async with live(HttpLimits(connections_per_address_max=500)) as running:
        it = Filled(running, 10)
        node = it.node
        for _ in range(120):
            for _ in range(chance.randrange(8)):
                id = chance.choice(["", "a/", "b/"]) + chance.choice("xy123456")
                if chance.random() < 0.1:
                    node.retract(id)
                else:  # an older one supersedes the record that has its id
                    stamp = now - chance.randrange(8 * 10**7)
                    label = chance.choice(labels) if id[-1].isdigit() else ""
                    record = WireRecord(id, "x", node._chain.sign(id, "x", label), stamp, label)
                    assert not node.admission.admit([record], "", now).rejected
            now += chance.randrange(3 * 10**6)
            node.bus.publish(*map(RecordExpired, node._store.expire(now, 100)))
            answer = json.loads(await it.get("/v1/topics"))
            listed = json.loads(await it.get("/v1/records?newest=1"))["records"]
            listed = [r for r in listed if "ends" not in r.get("attributes", {})]  # these have no row
            counts = Counter(r["id"][: r["id"].find("/") + 1] for r in listed)
            assert {topic["prefix"]: topic["records"] for topic in answer["topics"]} == counts
            assert sorted(key for topic in answer["topics"] for key in topic["latest"]) == sorted(
                f"{r['time_stamp']:012x}{r['digest'][:8]}" for r in listed
            )
            assert answer["records"] == len(listed)
            assert answer["next_expiry"] == min((r["expires_at"] for r in listed), default=None)
        assert node.admission.totals["superseded"] > 10
