"""The runs of a check, its failures in a row, its kept output and its definition, over HTTP."""

from uuid import UUID

import pytest

from cluster.registry.quotas import QUOTAS
from tests.api.access.endpoints import ADMIN, ALL, private_node
from tests.api.apps.series.checks import ping, posted

pytestmark = pytest.mark.usefixtures("pass_time")

HOUR_S = 3600


def rid(number):
    return UUID(int=number)


async def define(it, query="in=1h", body=b"", name="a/b", token=ADMIN):
    return await it.json(f"PUT /v1/checks/{name}?{query}", token, body)


async def check(it, name="a/b"):
    return await it.json(f"GET /v1/checks/{name}", ADMIN)


def kept(it):
    return [entry.key for entry in it.node.cluster.registry.table if b"the cause" in entry.value]


@pytest.mark.heavy
async def test_a_check_keeps_thirty_runs_and_its_last_success_however_old():
    async with private_node() as it:
        await it.json(f"PUT /v1/series/a/b?in=1h&back=back&took=1m30s&rid={rid(0)}", ADMIN, b"silent")
        for _ in range(30):
            await ping(it, "a/b/2")
        await ping(it, "a/b/fail", b"", "Dayfly-Exit: SIGTERM", "Dayfly-Took: 0.25")
        shown = await check(it)
        assert [run["exit_code"] for run in shown["runs"]] == [2] * 29 + [None]
        assert shown["last_success"]["run_time_ms"] == 90_000
        assert shown["last_failure"] == shown["runs"][-1]
        assert shown["last_failure"]["signal"] == "TERM"
        assert shown["last_failure"]["run_time_ms"] == 250
        assert len(shown["results"]) == 10
        assert "runs" not in (await it.json("GET /v1/status", ADMIN))["checks"][0]
        metrics = (await it.ask("GET /metrics", ADMIN)).body.decode()
        assert 'dayfly_check_last_run_seconds{check="a/b"} 0.25' in metrics
        assert 'dayfly_check_last_success_timestamp_seconds{check="a/b"} 1' in metrics


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("path", "exit", "state"),
    [
        ("a/b", "3", "failed"),
        ("a/b/0", "TERM", "failed"),
        ("a/b", "0", "up"),
        ("a/b/start", "3", "up"),
    ],
)
async def test_a_ping_whose_header_names_a_bad_exit_is_no_success(path, exit, state):
    async with private_node() as it:
        await define(it)
        await ping(it, path, b"", f"Dayfly-Exit: {exit}")
        assert (await check(it))["state"] == state


async def test_a_run_time_counts_from_the_start_with_the_same_id_or_else_the_last(pass_time):
    async with private_node() as it:
        await define(it)
        before = await check(it)
        for path in (f"start?rid={rid(1)}", f"start?rid={rid(2)}", "start", "start"):
            await ping(it, f"a/b/{path}")
            pass_time(it.node, 100)
        assert await check(it) | {"open_runs": []} == before
        for path in ("0", f"0?rid={rid(2)}", f"1?rid={rid(1)}", "0"):
            await ping(it, f"a/b/{path}")
        *measured, unstarted = [run["run_time_ms"] for run in (await check(it))["runs"]]
        assert [took_ms // 100_000 for took_ms in measured] == [1, 3, 4]
        assert unstarted is None


@pytest.mark.heavy
@pytest.mark.parametrize("suffix", ["0", "1"])
async def test_a_run_counts_once_although_nothing_is_posted_for_it(suffix):
    async with private_node() as it:
        await define(it, "in=1h&failures=2")
        for _ in range(3):
            assert await ping(it, f"a/b/{suffix}?rid={rid(1)}") == 200
        shown = await check(it)
        assert len(shown["runs"]) == 1
        assert shown["state"] == "up"
        assert posted(it) == []


async def results(it):
    return [run["result"] for run in (await check(it))["runs"]]


async def test_each_run_of_a_script_with_a_constant_rid_counts_and_its_retry_does_not(pass_time):
    async with private_node() as it:
        await define(it, "in=5m")
        for minutes in (1, 2, 3, 1):
            await ping(it, f"a/b/start?rid={rid(1)}")
            pass_time(it.node, minutes * 60)
            for _ in range(2):
                await ping(it, f"a/b?rid={rid(1)}")
                pass_time(it.node, 20)
        shown = await check(it)
        assert [run["run_time_ms"] // 20_000 for run in shown["runs"]] == [3, 6, 9, 3]
        assert len(shown["results"]) == 4
        assert posted(it) == []


async def test_a_constant_rid_that_comes_as_often_as_a_retry_keeps_its_check_up(pass_time):
    async with private_node() as it:
        await define(it, "in=1m")
        for _ in range(12):
            await ping(it, f"a/b?rid={rid(1)}")
            pass_time(it.node, 20)
        assert posted(it) == []
        assert len(await results(it)) > 1


async def test_a_constant_rid_fails_and_recovers(pass_time):
    async with private_node() as it:
        await define(it)
        for suffix, log in (("0", b""), ("fail", b"one"), ("fail", b"two"), ("0", b"")):
            await ping(it, f"a/b/{suffix}?rid={rid(1)}", log)
        pass_time(it.node, 600)
        await ping(it, f"a/b/fail?rid={rid(1)}", b"two")
        assert posted(it) == ["a/b failed\none", "a/b failed\ntwo", "a/b reports again", "a/b failed\ntwo"]


@pytest.mark.heavy
async def test_the_failures_of_a_constant_rid_count_in_a_row(pass_time):
    async with private_node() as it:
        await define(it, "in=1h&failures=3")
        for _ in range(3):
            assert posted(it) == []
            await ping(it, f"a/b/1?rid={rid(1)}")
            await ping(it, f"a/b/1?rid={rid(1)}")
            pass_time(it.node, 60)
        assert posted(it) == ["a/b failed: exit code 1"]


@pytest.mark.heavy
@pytest.mark.parametrize(("seconds", "headers"), [(20, ()), (1800, (f"Dayfly-Run: {rid(1)}",))])
async def test_a_retried_success_does_not_end_a_later_failure(pass_time, seconds, headers):
    async with private_node() as it:
        await define(it)
        await ping(it, f"a/b?rid={rid(1)}", b"", *headers)
        await ping(it, f"a/b/1?rid={rid(2)}")
        pass_time(it.node, seconds)
        await ping(it, f"a/b?rid={rid(1)}", b"", *headers)
        assert await results(it) == ["ok", "failed"]


@pytest.mark.heavy
async def test_only_the_nth_failure_is_posted_and_then_reminders_and_the_recovery(pass_time):
    async with private_node() as it:
        await define(it, "in=1d&failures=3&remind=4h")
        for suffix in ("1", "0", "1", "1"):
            await ping(it, f"a/b/{suffix}")
        shown = await check(it)
        assert shown["state"] == "up"
        assert shown["text"] == "failed 2 of 3 times"
        assert posted(it) == []
        await ping(it, "a/b/3", b"third")
        await ping(it, "a/b/4", b"fourth")
        for _ in range(5):
            pass_time(it.node, HOUR_S)
        assert (await check(it))["state"] == "failed"
        await ping(it, "a/b")
        reminder = "a/b failed: exit code 4 (failed for 4 h)"
        assert posted(it) == ["a/b failed: exit code 3\nthird", reminder, "a/b reports again"]


async def test_a_late_check_whose_job_then_fails_is_failed_at_once(pass_time):
    async with private_node() as it:
        await define(it, "in=1h&failures=3", b"silent")
        pass_time(it.node, HOUR_S + 1)
        await ping(it, "a/b/1")
        assert (await check(it))["state"] == "failed"
        assert posted(it) == ["silent", "a/b failed: exit code 1"]


async def test_a_pause_holds_back_only_the_failure_that_would_be_posted(pass_time):
    async with private_node() as it:
        await define(it, "in=9d&failures=2&remind=1h")
        await it.json("PUT /v1/pauses/a/?for=3h", ADMIN)
        for suffix in ("1", "2", "3"):
            await ping(it, f"a/b/{suffix}")
        pass_time(it.node, 3 * HOUR_S + 60)
        pass_time(it.node, 60)
        assert posted(it) == ["a/b failed: exit code 3"]


async def test_kept_output_outlives_its_record_until_the_next_failure(pass_time):
    async with private_node() as it:
        for name, query in (("a/b", "&keep_output=1"), ("a/plain", "")):
            await define(it, f"in=30d{query}", name=name)
            await ping(it, f"{name}/2", "é".encode() * 2000 + b"\nthe cause")
            assert (await check(it, name))["output"].endswith("é\nthe cause")
        pass_time(it.node, 48 * HOUR_S)
        plain = await check(it, "a/plain")
        assert plain["output"] == ""
        assert plain["text"] == "a/plain failed: exit code 2"
        await ping(it, "a/b")
        output = (await check(it))["output"]
        assert output.endswith("é\nthe cause")
        assert 990 < len(output.encode()) <= 1000
        await ping(it, "a/b/3")
        assert kept(it) == []


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    "line",
    [
        "DELETE /v1/records/{output_id}",
        "DELETE /v1/records/{posted_id}",
        "DELETE /v1/series/a/b",
        "PUT /v1/checks/a/b?in=1h&failures=1",
        "PUT /v1/series/a/b?in=1h&back=back",
    ],
)
async def test_kept_output_is_erased(line):
    async with private_node() as it:
        await define(it, "in=1h&keep_output=1&failures=1")
        await ping(it, "a/b/2", b"the cause")
        ids = {"posted_id": (await check(it))["output_id"]}
        await ping(it, "a/b/2", b"the cause")
        ids["output_id"] = (await check(it))["output_id"]
        assert kept(it) == ["output/a/b"]
        await it.json(line.format(**ids), ADMIN, b"silent" if line.startswith("PUT") else b"")
        assert kept(it) == []


@pytest.mark.heavy
async def test_past_its_share_no_output_is_kept_and_the_client_is_warned(monkeypatch):
    monkeypatch.setitem(QUOTAS, "output", QUOTAS["output"]._replace(entries=1))
    async with private_node() as it:
        for name in ("a/b", "a/c"):
            await define(it, "in=1h&keep_output=1", name=name)
            answer = await it.ask(f"POST /v1/ping/{name}/2", ADMIN, b"the cause")
        assert "so this output is not kept" in answer.headers["warning"]
        assert kept(it) == ["output/a/b"]
        assert len(posted(it)) == 2


@pytest.mark.heavy
async def test_past_the_share_of_reports_a_long_row_of_failures_still_rings(monkeypatch):
    monkeypatch.setitem(QUOTAS, "report", QUOTAS["report"]._replace(bytes=1))
    async with private_node() as it:
        await define(it, "in=1h&failures=15")
        for _ in range(14):
            await ping(it, "a/b/fail")
        assert (await check(it))["state"] == "up"
        await ping(it, "a/b/fail")
        assert (await check(it))["state"] == "failed"
        await ping(it, "a/b")
        assert len((await check(it))["runs"]) == 10


async def test_a_definition_reports_nothing_and_a_new_schedule_counts_from_the_last_report(pass_time):
    async with private_node() as it:
        assert (await define(it, body=b"silent"))["result"] == "created"
        assert (await check(it))["text"] == "has not run yet"
        await it.json("PUT /v1/series/a/b?in=1h&back=a/b+reports+again&failure=broken", ADMIN, b"silent")
        before = await check(it)
        pass_time(it.node, 60)
        assert (await define(it, body=b"silent"))["result"] == "unchanged"
        assert (await define(it, "in=3h", b"still silent"))["result"] == "changed"
        assert (await define(it, "in=3h", b"still silent"))["result"] == "unchanged"
        after = await check(it)
        assert after["state"] == "failed"
        assert after["runs"] == before["runs"]
        assert after["due_at"] == before["last_report"] + 3 * HOUR_S * 1000
        pass_time(it.node, 2 * HOUR_S)
        assert posted(it) == ["broken"]
        pass_time(it.node, HOUR_S)
        assert posted(it) == ["broken", "still silent"]


async def test_a_late_check_that_never_ran_stays_late_and_quiet_when_it_is_changed(pass_time):
    async with private_node() as it:
        await define(it, "in=1h", b"silent")
        pass_time(it.node, 5 * HOUR_S)
        for query in ("in=1h&failures=2", "in=2h", "in=10m"):
            assert (await define(it, query, b"silent"))["check"]["state"] == "late"
            pass_time(it.node, 60)
        assert posted(it) == ["silent"]


async def test_a_longer_period_does_not_end_an_alarm(pass_time):
    async with private_node() as it:
        await define(it, "in=1h", b"silent")
        await ping(it, "a/b")
        pass_time(it.node, 2 * HOUR_S)
        changed = await define(it, "in=8d", b"silent")
        assert changed["check"]["state"] == "late"
        assert "stays late until its next report" in changed["warning"]
        pass_time(it.node, 60)
        assert posted(it) == ["silent"]
        await ping(it, "a/b")
        pass_time(it.node, 2 * HOUR_S)
        assert posted(it) == ["silent", "a/b reports again"]


async def test_a_retracted_check_begins_without_runs():
    async with private_node() as it:
        await define(it)
        await ping(it, "a/b/1")
        await it.json("DELETE /v1/series/a/b", ADMIN)
        assert (await define(it))["result"] == "created"
        await ping(it, "a/b")
        assert (await check(it))["last_failure"] is None


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("PUT /v1/checks/a/b?in=2h&failures=31", "'31' is not a number from 1 to 30"),
        ("PUT /v1/checks/a/b?in=2h&failures=0", "'0' is not a number from 1 to 30"),
        ("PUT /v1/checks/a/b?in=2h&keep_output=maybe", "write 1 or 0"),
        ("PUT /v1/checks/a/b?in=2h&failure=x", "belongs to a report"),
        ("PUT /v1/checks/a/b?cron=61+*+*+*+*", "is not valid"),
        ("PUT /v1/checks/a/b", "needs its schedule"),
    ],
)
async def test_a_bad_value_is_refused_and_the_check_stays(line, reason):
    async with private_node() as it:
        await define(it)
        before = await check(it)
        answer = await it.ask(line, ADMIN, b"silent")
        assert answer.status == 400
        assert reason in answer.body.decode()
        assert await check(it) == before


async def test_a_client_that_may_not_read_learns_nothing_of_the_check():
    async with private_node() as it:
        token = await it.token(post=("a/",))
        assert (await define(it, token=token))["check"] is None
        assert (await it.ask("GET /v1/checks/a/b", token)).status == 403


async def test_a_star_pauses_everything_unless_a_check_has_that_name(pass_time):
    async with private_node() as it:
        await define(it)
        limited = await it.token(retract=("*", "a/"))
        assert (await it.ask("PUT /v1/pauses/*?for=2h", limited)).status == 403
        paused = await it.json("PUT /v1/pauses/*?for=2h", await it.token(retract=ALL))
        assert paused["checks"] == 1
        assert paused["unconfirmed"] == []
        assert it.node.checks.pauses.until("nodes/nas", it.node.wall_ms()) == paused["until"]
        pass_time(it.node, HOUR_S + 1)
        assert posted(it) == []
        await it.json("DELETE /v1/pauses/*", ADMIN)
        pass_time(it.node, 1)
        assert posted(it) == ["a/b has not reported for 60 min"]

        await define(it, name="*")
        assert not (await it.json("PUT /v1/pauses/*?for=2h", limited))["everything"]
        assert (await check(it, "*"))["state"] == "paused"
        assert (await check(it))["state"] == "late"
