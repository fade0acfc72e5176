import pytest


@pytest.fixture(autouse=True)
def nothing_logged_yet(monkeypatch):
    """A process logs a node's failure once, and an earlier test may have used the same port."""
    monkeypatch.setattr("dayfly.client.http.health._logged", {})
