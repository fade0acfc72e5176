"""A request that never ends fails after a time, so that it holds up no later alert."""

import pytest
import trio

from node.apps.alerts.notify import destinations
from node.apps.alerts.notify.destinations import over_http, through_apprise
from tests.node.apps.alerts.notify.sending import receiver, send  # noqa: F401 - a fixture


async def test_a_request_ends_although_its_socket_never_times_out(receiver, monkeypatch):  # noqa: F811
    monkeypatch.setattr(over_http, "READ_TIMEOUT_S", 3_600)
    monkeypatch.setattr(destinations, "SEND_TIMEOUT_S", 0.1)
    assert "timed out" in (await send(f"http://{receiver.host}/hang")).reason


@pytest.mark.parametrize(
    ("output", "limit", "reason"),
    [
        ("", (through_apprise, "START_TIMEOUT_S"), "Apprise did not start"),
        ("loaded", (destinations, "SEND_TIMEOUT_S"), "timed out"),
    ],
    ids=["while it loads", "while it sends"],
)
async def test_an_apprise_process_that_hangs_is_ended(tmp_path, monkeypatch, output, limit, reason):
    async def open_and_remember(*given, **more):
        children.append(await open_process(*given, **more))
        return children[-1]

    children, open_process = [], trio.lowlevel.open_process
    monkeypatch.setattr(trio.lowlevel, "open_process", open_and_remember)
    (tmp_path / "apprise.py").write_text(f"import os, time\nos.write(1, b'{output}')\ntime.sleep(3_600)")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(*limit, 0.1)
    assert reason in (await send("json://127.0.0.1/")).reason
    assert [child.poll() is not None for child in children] == [True]
