"""Fixtures to run commands as the owner of a cluster key."""

import pytest

from tests.dayfly.commands import dayfly


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", state := str(tmp_path / "state"))
    return lambda *arguments: dayfly(*arguments, XDG_STATE_HOME=state)


@pytest.fixture
def key(tmp_path):
    file = str(tmp_path / "cluster.key")
    assert dayfly("keygen", "-o", file).code == 0
    return file
