"""Run commands in an empty home, and read what `dayfly init` wrote there."""

import tomllib

import pytest
from click.testing import CliRunner

from dayfly.cli.main import cli
from node.settings.folders import config_folder


@pytest.fixture
def home(tmp_path, monkeypatch):
    (home := tmp_path / 'Jörg\'s "home"').mkdir()
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.chdir(tmp_path)
    return home


def run(*arguments):
    result = CliRunner().invoke(cli, arguments, catch_exceptions=False)
    return result.exit_code, result.output


def files(home):
    return {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}


def settings():
    return tomllib.loads((config_folder() / "dayfly.toml").read_text())
