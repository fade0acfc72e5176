"""What clients are told when the share of the checks or the pauses is full."""

import pytest

from cluster.registry.quotas import QUOTAS
from node.admission import PostedRecord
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
        answers = [
            await it.ask(f"PUT /v1/series/a/{n}?in=1h&back=back", ADMIN, b"x" * 7_700) for n in range(4)
        ]
        assert [answer.status for answer in answers] == [201, 201, 201, 400]
        assert b"of the registry" in answers[3].body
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
        for request in (
            "POST /v1/ping/a/second?create=1",
            "PUT /v1/series/a/second?in=1h&back=back",
            "PUT /v1/series/a/second?in=31d&back=back",
            "POST /a/second?in=1h&back=back",
        ):
            refused = await it.ask(request, ADMIN, b"silent")
            assert (refused.status, b"the cluster has 1 checks" in refused.body) == (400, True)
        assert it.node.plans.names() == ["a/first"]
        full = "the registry is full: the cluster has 1 checks"
        assert full in [each["found"] for each in (await it.json("GET /v1/status", ADMIN))["warnings"]]
        assert (await it.json("GET /v1/warnings", ADMIN))["registry"][0]["found"] == full


async def test_an_ended_check_gets_no_room_past_the_share(share):
    share("check", entries=1)
    async with private_node() as it:
        await expect(it, "a/ended")
        await it.json("DELETE /v1/series/a/ended", ADMIN)
        await expect(it, "a/other")
        assert (await it.ask("PUT /v1/series/a/ended?in=1h&back=back", ADMIN, b"silent")).status == 400
        assert it.node.plans.names() == ["a/other"]


@pytest.mark.parametrize("has_plain_alarm", [False, True])
@pytest.mark.parametrize(
    "report",
    [
        "POST /v1/ping/a/new/3?create=1",
        "PUT /v1/series/a/new?in=1h&back=back&exit=3",
        "POST /a/new?in=1h&back=back&failure=exit+code+3",
    ],
)
async def test_the_failure_of_a_job_past_the_share_is_posted(share, report, has_plain_alarm):
    share("check", entries=1)
    async with private_node() as it:
        await expect(it, "a/first")
        if has_plain_alarm:  # This is a report whose definition the node lacks.
            it.node.plans.schedule("a/new", PostedRecord("silent"), it.node.wall_ms() + 3_600_000, "back")
        refused = await it.ask(report, ADMIN, b"silent")
        assert (refused.status, b"The failure was posted" in refused.body) == (400, True)
        assert "code 3" in it.node.newest("a/new").raw


async def test_a_pause_past_the_share_is_refused_and_one_that_holds_is_renewed(share):
    share("pause", entries=1)
    async with private_node() as it:
        token = await it.token(retract=("a/", "b/"))
        for _ in range(2):
            await it.json("PUT /v1/pauses/a/?for=1h", token)
        refused = await it.ask("PUT /v1/pauses/b/?for=1h", token)
        assert refused.status == 409
        assert b"the cluster has 1 pauses" in refused.body
