"""Retractions, rights and limits that must also hold for pauses and for the output of checks."""

import threading

import pytest
import trio

from cluster.registry.quotas import QUOTAS
from node.apps.alerts.checks import pauses
from tests.api.access.endpoints import ADMIN, private_node

pytestmark = pytest.mark.usefixtures("pass_time")


def stored_texts(it):
    return " ".join(record.raw for record in it.node.page(b"", 1000))


async def test_a_failure_whose_output_is_retracted_during_a_pause_is_posted_without_it(pass_time):
    async with private_node() as it:
        await it.json("PUT /v1/checks/a/b?in=1h&keep_output=1", ADMIN)
        await it.json("PUT /v1/pauses/a/b?for=1h", ADMIN)
        await it.ask("POST /v1/ping/a/b/2", ADMIN, b"hunter2")
        output_id = (await it.json("GET /v1/checks/a/b", ADMIN))["output_id"]
        await it.json(f"DELETE /v1/records/{output_id}", ADMIN)
        pass_time(it.node, 1)
        assert "hunter2" not in stored_texts(it)

        await it.json("DELETE /v1/pauses/a/b", ADMIN)
        pass_time(it.node, 60)
        listed = (await it.json("GET /v1/records", ADMIN))["records"]
        assert [record["raw"] for record in listed] == ["a/b failed during a pause"]
        assert b"hunter2" not in (await it.ask("GET /v1/checks/a/b", ADMIN)).body


@pytest.mark.parametrize(
    "line", ["GET /v1/records", "GET /v1/records?newest=1", "POST /listAllRecentData", "GET /v1/records/{id}"]
)
async def test_a_value_stays_hidden_from_a_token_whose_prefix_matches_only_its_id(line):
    async with private_node() as it:
        id = (await it.json("PUT /v1/series/hosts/zeta", ADMIN, b"hunter2"))["id"]
        token = await it.token(read=(id[:-1],))
        assert b"hunter2" in (await it.ask(line.format(id=id), ADMIN)).body
        assert b"hunter2" not in (await it.ask(line.format(id=id), token)).body
        assert (await it.json("GET /v1/topics", token))["records"] == 0


async def test_the_administrator_can_pause_when_a_token_has_used_up_the_pauses(monkeypatch):
    monkeypatch.setitem(QUOTAS, "pause", QUOTAS["pause"]._replace(entries=1))
    monkeypatch.setattr(pauses, "ADMIN_EXTRA_PAUSES", 1)
    async with private_node() as it:
        token = await it.token(retract=("a/",))
        tries = [("a/1/", token), ("a/2/", token), ("b/", ADMIN), ("c/", ADMIN)]
        statuses = [(await it.ask(f"PUT /v1/pauses/{name}?for=1h", who)).status for name, who in tries]
        assert statuses == [200, 409, 200, 409]


async def test_a_new_pause_does_not_decode_all_others(monkeypatch):
    decoded = []
    read_value = pauses.read_value
    monkeypatch.setattr(pauses, "read_value", lambda *given: decoded.append(given) or read_value(*given))
    async with private_node() as it:
        now_ms = it.node.wall_ms()
        for number in range(500):
            assert it.node.checks.pause(f"a/{number}/", now_ms + 60_000, now_ms)
        assert len(decoded) < 500 * 20


@pytest.mark.heavy
@pytest.mark.parametrize("line", ["PUT /v1/checks/a/b?in=1h", "PUT /v1/pauses/a/?for=1h"])
async def test_a_change_of_the_registry_gets_507_from_a_frozen_disk(line, monkeypatch):
    monkeypatch.setattr("api.publish.REGISTRY_SAVE_S_MAX", 0.2)
    thawed = threading.Event()

    class FrozenDisk:
        def read(self):
            return []

        def write(self, entries, next_keys=()):
            thawed.wait()

    async with private_node() as it:
        it.node.cluster.registry.use_disk(FrozenDisk())
        try:
            with trio.fail_after(20):
                answer = await it.ask(line, ADMIN)
        finally:
            thawed.set()
        assert answer.status == 507
        assert b"the disk has not answered" in answer.body
