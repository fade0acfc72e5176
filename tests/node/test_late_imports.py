"""A late import fails if the node has no file descriptors left, or the package was upgraded under it."""

import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from api.errors import internal
from cluster.links.invitations import VERSION, Guest, Invitations
from cluster.protocol.engine_io import Now
from node.apps.alerts import notify
from node.apps.alerts.checks.schedule import DAY_MS, Schedule
from node.apps.alerts.notify import driver
from node.apps.media.worker import RunningEncoder, Worker


@pytest.mark.parametrize("module", ["cronsim", "zoneinfo"])
def test_a_calendar_that_cannot_be_loaded_is_due_a_day_later_until_it_can(module, monkeypatch):
    hourly = Schedule(cron="0 * * * *", grace_ms=60_000)
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, module, None)
        assert hourly.due_ms(0) == DAY_MS + 60_000
        assert "cannot load" in hourly.error(0)
    assert hourly.due_ms(0) == 3_660_000


async def test_a_sender_that_cannot_be_loaded_fails_the_request_and_not_the_node(monkeypatch):
    monkeypatch.delattr(notify, "destinations", raising=False)
    monkeypatch.setitem(sys.modules, "node.apps.alerts.notify.destinations", None)
    assert driver.url_error("https://example.org/") == ""  # so the node stands in line, and tries again
    unused = SimpleNamespace()
    refusal = await driver.send(unused, unused, unused, 1.0, 0)
    assert refusal.reason == "internal error (ModuleNotFoundError)"


def test_a_welcome_that_cannot_be_loaded_refuses_the_guest_and_spares_the_node():
    invitations = Invitations(lambda: Now(0.0, 0))
    (key,) = invitations.issue(1, 60.0, Mock(side_effect=ModuleNotFoundError))
    reply = invitations._answer(key.fingerprint, Guest(VERSION, "pi"), "127.0.0.1")
    assert reply.welcome is None
    assert "restart it" in reply.refusal


@pytest.mark.heavy
async def test_an_encoder_that_cannot_be_loaded_ends_the_try_and_not_the_node(monkeypatch):
    for module in ("node.apps.media.probe", "node.apps.media.encoder"):
        monkeypatch.setitem(sys.modules, module, None)
    job, on_end = Mock(), Mock()
    worker = Worker(Mock(), SimpleNamespace(jobs={}), Mock(), Mock(), Mock(), lambda: Now(0.0, 0), on_end)
    worker.encodings[job] = RunningEncoder()
    await worker._work(job, Mock())
    assert on_end.call_args.args[1].detail == "internal error (ModuleNotFoundError)"


def test_a_route_that_cannot_be_loaded_asks_for_a_restart():
    assert "restart" in internal(ModuleNotFoundError()).detail
    assert "restart" not in internal(KeyError()).detail
