"""What a change of a check's definition does, and what a report warns of."""

import pytest

from tests.api.access.endpoints import ADMIN, private_node

pytestmark = pytest.mark.usefixtures("pass_time")

HOUR_S = 3600
DAY_S = 24 * HOUR_S


async def hour_due(it, query):
    """State the check, and return the hour at which it is due, counted from today's midnight."""
    check = (await it.json(f"PUT /v1/checks/a/b?{query}", ADMIN))["check"]
    midnight_s = it.node.wall_ms() // 1000 // DAY_S * DAY_S
    return (check["due_at"] / 1000 - midnight_s) / HOUR_S


async def warning_of_report(it, query, *headers, name="a/b", token=ADMIN):
    answer = await it.ask(f"PUT /v1/series/{name}?back=b&{query}", token, b"silent", *headers)
    assert answer.status == 201
    return answer.headers.get("warning", "")


@pytest.mark.heavy
async def test_a_new_calendar_counts_from_the_change(pass_time):
    async with private_node() as it:
        pass_time(it.node, DAY_S - it.node.wall_ms() // 1000 % DAY_S + 2 * HOUR_S + 300)
        await warning_of_report(it, "cron=0+2+*+*+*")
        pass_time(it.node, 9 * HOUR_S)
        assert await hour_due(it, "cron=0+4+*+*+*") == 24 + 5
        assert await hour_due(it, "cron=0+4+*+*+*&remind=4h") == 24 + 5
        assert await hour_due(it, "cron=0+2+*+*+*") == 24 + 3
        pass_time(it.node, 15 * HOUR_S)
        assert it.node.series.newest("a/b") is None

        # At 02:05 the job is to be running, and a longer grace time does not excuse it.
        assert await hour_due(it, "cron=0+2+*+*+*&grace=2h") == 4
        pass_time(it.node, 2 * HOUR_S)
        assert it.node.series.newest("a/b").raw == "a/b has not reported"
        assert await hour_due(it, "cron=0+9+*+*+*") == 4


async def test_a_report_says_once_what_it_has_changed():
    async with private_node() as it:
        assert await warning_of_report(it, "in=26h&failures=1&keep_output=1", "Dayfly-Priority: high") == ""
        warning = await warning_of_report(it, "in=2h")
        assert "changed the schedule from every 26 h to every 2 h" in warning
        assert "removed --failures 1, removed --keep-output, removed --priority 'high'" in warning
        assert await warning_of_report(it, "in=2h") == ""


async def test_a_text_with_a_new_date_in_each_report_gets_no_warning():
    async with private_node() as it:

        async def warning(text):
            headers = (f"Dayfly-Title: {text}",)
            answer = await it.ask("PUT /v1/series/a/b?back=b&in=26h", ADMIN, text.encode(), *headers)
            return answer.headers.get("warning", "")

        await warning("no backup since Mon 11 Jan")
        assert await warning("no backup since Tue 12 Jan") == ""
        assert "changed the alarm's text" in await warning("no backup")


async def test_a_client_that_may_not_read_learns_no_former_value():
    async with private_node() as it:
        await warning_of_report(it, "in=26h", "Dayfly-Title: secret")
        warning = await warning_of_report(it, "in=2h", token=await it.token(post=("a/",)))
        assert "changed the schedule, removed --title;" in warning


async def test_only_the_first_report_warns_of_a_name_without_a_topic():
    async with private_node() as it:
        assert "no phone" in await warning_of_report(it, "in=26h", name="logrotate")
        assert await warning_of_report(it, "in=26h", name="logrotate") == ""
        assert "no phone" not in (await it.json("PUT /v1/checks/logrotate?in=1h", ADMIN))["warning"]
