"""What clients are told when the share of the checks or the pauses is full."""

import pytest

from cluster.registry.quotas import QUOTAS
from tests.api.access.endpoints import ADMIN, private_node


@pytest.fixture
def share(monkeypatch):
    return lambda kind, **limits: monkeypatch.setitem(QUOTAS, kind, QUOTAS[kind]._replace(**limits))


async def expect(it, name, text=b"silent", within="1h"):
    return await it.json(f"PUT /v1/series/{name}?in={within}&back=back", ADMIN, text)


async def test_long_texts_fill_the_share_and_the_checks_can_still_change_and_end(share):
    share("check", bytes=25_000)
    async with private_node() as it:
        await expect(it, "a/small")
        answers = [await expect(it, f"a/{n}", b"x" * 7_700) for n in range(4)]
        assert "registry" not in answers[0]["warning"]
        assert "of the registry, so this alarm rings only once" in answers[3]["warning"]
        assert len(it.node.checks) == 4

        share("check", bytes=1_000)
        assert "registry" not in (await expect(it, "a/small", b"a little longer than it was"))["warning"]
        assert "keeps its earlier texts" in (await expect(it, "a/small", b"x" * 7_700, "2h"))["warning"]
        assert it.node.checks.definition("a/small").schedule.within_ms == 7_200_000
        assert "registry" not in (await expect(it, "a/0", b"x" * 7_700, "100h"))["warning"]
        assert it.node.checks.definition("a/0").schedule.within_ms == 360_000_000
        await it.json("DELETE /v1/series/a/0", ADMIN)
        assert it.node.checks.was_ended("a/0")


async def test_each_client_that_meets_the_limit_is_told_which(share):
    share("check", entries=1)
    async with private_node() as it:
        await expect(it, "a/first")
        created = await it.ask("POST /v1/ping/a/second?create=1", ADMIN)
        assert created.status == 201
        assert "the cluster has 1 checks" in created.headers["warning"]
        assert b"the cluster has 1 checks" in created.body
        month = await it.ask("PUT /v1/series/a/month?in=31d&back=back", ADMIN, b"silent")
        assert month.status == 400
        assert b"the cluster has 1 checks" in month.body
        full = "the registry is full: the cluster has 1 checks"
        assert full in [each["found"] for each in (await it.json("GET /v1/status", ADMIN))["warnings"]]
        assert (await it.json("GET /v1/warnings", ADMIN))["registry"][0]["found"] == full


async def test_an_ended_check_gets_no_room_past_the_share_but_still_rings(share):
    share("check", entries=1)
    async with private_node() as it:
        await expect(it, "a/ended")
        await it.json("DELETE /v1/series/a/ended", ADMIN)
        await expect(it, "a/other")
        assert "rings only once" in (await expect(it, "a/ended"))["warning"]
        assert len(it.node.checks) == 1
        assert it.node.checks.undefined.status("a/ended", it.node.wall_ms()).state == "up"


async def test_a_pause_past_the_share_is_refused_and_one_that_holds_is_renewed(share):
    share("pause", entries=1)
    async with private_node() as it:
        token = await it.token(retract=("a/", "b/"))
        for _ in range(2):
            await it.json("PUT /v1/pauses/a/?for=1h", token)
        refused = await it.ask("PUT /v1/pauses/b/?for=1h", token)
        assert refused.status == 409
        assert b"the cluster has 1 pauses" in refused.body
