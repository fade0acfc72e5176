"""Run commands in an empty home, for tests of saved logins."""

import pytest
from click.testing import CliRunner

from dayfly.cli.connect import default_node
from dayfly.cli.main import cli
from tests.processes import free_port


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    """An empty home, and a default address that is no other program's."""
    for name in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(default_node, "NODE_DEFAULT", f"http://127.0.0.1:{free_port()}")


def run(*arguments, stdin=None):
    return CliRunner().invoke(cli, arguments, input=stdin, catch_exceptions=False)
