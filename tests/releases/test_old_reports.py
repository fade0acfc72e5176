"""A report that was accepted before 0.4.0 still counts. Those releases ignored unknown parameters."""

import json

import pytest

from tests.api.apps.ntfy.client import ask
from tests.api.live import live

REPORT = "/v1/series/jobs/a?in=1h&back=back"


@pytest.mark.heavy
@pytest.mark.parametrize(
    "parameter",
    ["rid=7", "rid=%81", "took=long", "took=", "exit=none", "failures=0", "keep_output=maybe", "define=1"],
)
async def test_a_parameter_that_cannot_be_used_is_ignored_with_a_warning(parameter):
    ignored = f"`{parameter.partition('=')[0]}` was ignored"
    async with live() as it:
        for query, state in (("&failure=broke", "failed"), ("", "up")):
            answer = await ask(it, "PUT", f"{REPORT}&{parameter}{query}", body=b"silent")
            assert answer.status == 201
            assert ignored in answer.headers["warning"]
            view = json.loads(answer.body)
            assert ignored in view["warning"]
            assert view["check"]["state"] == state


async def test_the_other_parameters_count():
    async with live() as it:
        await ask(it, "PUT", f"{REPORT}&rid=7&took=2s&failures=many&keep_output=1", body=b"silent")
        check = json.loads((await ask(it, "GET", "/v1/checks/jobs/a")).body)
        assert check["runs"][0]["run_time_ms"] == 2000
        assert check["keep_output"]


async def test_an_exit_code_without_a_failure_stays_a_success_and_is_warned_of():
    async with live() as it:
        view = json.loads((await ask(it, "PUT", f"{REPORT}&exit=3", body=b"silent")).body)
        assert view["check"]["state"] == "up"
        assert "`exit` was ignored: this report is a success" in view["warning"]
        view = json.loads((await ask(it, "PUT", f"{REPORT}&exit=0", body=b"silent")).body)
        assert "ignored" not in view["warning"]
