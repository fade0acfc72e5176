"""Where the runs of a check took place, when it was late, and which runs have not ended."""

from uuid import UUID

import pytest

from tests.api.access.endpoints import ADMIN, private_node

pytestmark = pytest.mark.usefixtures("pass_time")

HOUR_S = 3600
RID = f"?rid={UUID(int=1)}"
RUN = f"Dayfly-Run: {UUID(int=1)}"


async def define(it, query="in=26h"):
    await it.json(f"PUT /v1/checks/a/b?{query}", ADMIN)


async def ping(it, suffix, *headers, host="", token=ADMIN):
    answer = await it.ask(f"POST /v1/ping/a/b/{suffix}", token, b"", f"X-Dayfly-Host: {host}", *headers)
    assert answer.status == 200


async def check(it):
    return await it.json("GET /v1/checks/a/b", ADMIN)


async def row(it):
    return (await it.json("GET /v1/status", ADMIN))["checks"][0]


@pytest.mark.parametrize("step_s", [26, 60])
async def test_a_later_failure_with_the_same_rid_and_text_is_a_new_run(pass_time, step_s):
    async with private_node() as it:
        await define(it)
        pass_time(it.node, 51 - it.node.wall_ms() // 1000 % 50)  # to the start of a retry window
        for code in (1, 0, 1):
            await ping(it, f"{code}{RID}")
            pass_time(it.node, step_s)
        shown = await check(it)
        assert [run["result"] for run in shown["runs"]] == ["failed", "ok", "failed"]
        assert shown["state"] == "failed"
        assert it.node.series.newest("a/b").raw == "a/b failed: exit code 1"


async def test_a_run_names_its_host_or_else_its_token():
    async with private_node() as it:
        token = await it.token("router", post=("a/",))
        await it.json("PUT /v1/series/a/b?in=1h&back=b", token, b"silent", "X-Dayfly-Host: web")
        await it.json("POST /a/b?in=1h&back=b", token, b"silent")
        await ping(it, "0", host="token <b>" + "x" * 99)
        await ping(it, "1", token=token)
        senders = [(run["host"], run["token"]) for run in (await check(it))["runs"]]
        assert senders == [("web", ""), ("", "router"), ("token--b-" + "x" * 55, ""), ("", "router")]


@pytest.mark.heavy
async def test_hosts_that_take_turns_are_noted_and_stored_once():
    async with private_node() as it:
        await define(it, "in=26h&failures=2")
        await ping(it, "1", host="db.example")
        await ping(it, "0", host="web")
        assert (await row(it))["shared_by"] == []  # The job may have moved.
        for _ in range(16):
            await ping(it, "1", host="db.example")
            await ping(it, "0", host="web")
        shown = await row(it)
        assert shown["state"] == "up"
        assert shown["text"] == "db.example failed last time; db.example and web take turns"
        assert it.node.cluster.registry.table.get("report/a/b").value.count(b"db.example") == 1
        for _ in range(30):
            await ping(it, "0", host="web")
        shown = await check(it)
        assert shown["text"] == ""
        assert shown["last_failure"]["host"] == "db.example"


@pytest.mark.heavy
@pytest.mark.parametrize("report", ["POST /v1/ping/a/b", "POST /v1/ping/a/b/1", "PUT /v1/series/a/b"])
async def test_a_check_remembers_when_it_was_late(pass_time, report):
    async with private_node() as it:
        await define(it, "in=26h&values=1")
        periods = []
        for hours in (27, 24, 96, 24):
            due_at = (await check(it))["due_at"]
            pass_time(it.node, hours * HOUR_S)
            if hours > 26:
                assert (await check(it))["late_periods"] == [*periods, {"since": due_at, "until": None}]
            await it.ask(report, ADMIN, b"21")
            if hours > 26:
                periods.append({"since": due_at, "until": (await check(it))["last_report"]})
        assert (await check(it))["late_periods"] == (await row(it))["late_periods"] == periods
        for _ in range(27):
            await ping(it, "0")
        assert (await check(it))["late_periods"] == periods[1:]


@pytest.mark.heavy
async def test_a_hanging_run_shows_beside_later_runs_while_its_start_lives(pass_time):
    async with private_node() as it:
        await define(it)
        await ping(it, "start", RUN, "Dayfly-Took: 600s", host="web")
        (hanging,) = (await check(it))["open_runs"]
        assert hanging["host"] == "web"
        assert hanging["started"] == pytest.approx(it.node.wall_ms() - 600_000, abs=60_000)
        for number in range(2, 36):
            for suffix in ("start", "1"):
                await ping(it, suffix, f"Dayfly-Run: {UUID(int=number)}", host="web")
        assert (await check(it))["open_runs"] == [hanging]
        pass_time(it.node, 24 * HOUR_S)
        assert (await check(it))["open_runs"] == []


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(("start", "end"), [("", ""), (RID, RID), ("", RID), (RID, "")])
async def test_the_end_of_a_run_closes_its_start(pass_time, start, end):
    async with private_node() as it:
        await define(it)
        for _ in range(2):
            await ping(it, f"start{start}")
            pass_time(it.node, 300)
            assert len((await check(it))["open_runs"]) == 1
            await ping(it, f"0{end}")
            assert (await check(it))["open_runs"] == []


async def test_a_start_that_arrives_after_its_end_is_not_open():
    async with private_node() as it:
        await define(it)
        await ping(it, "0", RUN)
        await ping(it, "start", RUN)
        assert (await check(it))["open_runs"] == []
