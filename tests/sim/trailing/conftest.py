import pytest


@pytest.fixture(autouse=True)
def _poll_rarely(monkeypatch):
    monkeypatch.setattr("node.apps.alerts.notify.forwarder.POLL_S", 0.5)
