"""Run commands in an empty home, and read what `dayfly init` wrote there."""

import tomllib
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from dayfly.cli.main import cli
from node.settings.folders import config_folder


@pytest.fixture
def home(tmp_path, monkeypatch):
    (home := tmp_path / 'Jörg\'s "home"').mkdir()
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.chdir(tmp_path)
    return home


@pytest.fixture
def inviter(monkeypatch):
    key = ClusterKey(bytes(range(SECRET_BYTES))).line
    welcome = SimpleNamespace(name="desk", keys=[key], settings={}, signing_keys="", peers=[], used=False)

    def fetch(*_):
        welcome.used = True
        return welcome, "127.0.0.1:1"

    monkeypatch.setattr("dayfly.cli.access.join._fetch", fetch)
    monkeypatch.setattr("dayfly.cli.access.join.parse_invitation", lambda _: SimpleNamespace(rekey=False))
    return welcome


def run(*arguments):
    result = CliRunner().invoke(cli, arguments, catch_exceptions=False)
    return result.exit_code, result.output


def files(home):
    return {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}


def settings():
    return tomllib.loads((config_folder() / "dayfly.toml").read_text())
