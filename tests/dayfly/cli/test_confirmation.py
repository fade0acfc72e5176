"""What the commands that need a confirmation do while a machine is off."""

import pytest

from tests.dayfly.cli.owner import key, run  # noqa: F401 - fixtures
from tests.dayfly.commands import PATIENT
from tests.processes import cluster, wait_until

# ruff: noqa: F811
pytestmark = pytest.mark.heavy

COMMANDS = (
    ("pause", "jobs/", "--for", "1h"),
    ("resume", "jobs/"),
    ("notify", "add", "hook", "http://127.0.0.1:1/", "--no-test"),
    ("notify", "remove", "hook"),
)


def test_a_laptop_that_is_away_is_no_error_but_a_server_that_is_down_is(run, key, tmp_path):
    with cluster("--key-file", key) as nodes:
        nodes.constants |= PATIENT
        home, nas, laptop = (
            nodes.add("--name", name, "--data-dir", str(tmp_path / name), "--down-after", down_after)
            for name, down_after in (("home", "5m"), ("nas", "5m"), ("laptop", "off"))
        )
        nodes.wait_linked()
        wait_until(lambda: sum(bool(peer["member"]) for peer in home.peers) == 2, "all are members")

        def done(*command):
            return run(*command, "--node", "home" if command[0] == "notify" else home.url)

        laptop.kill()
        for command in COMMANDS:
            allowed = done(*command, "--allow-away")
            assert allowed.code == 0
            assert "not confirmed by laptop" in allowed.err
            assert "forget" not in allowed.err
        plain = done(*COMMANDS[0])
        assert plain.code == 4
        assert "--allow-away" in plain.err
        assert "forget" not in plain.err

        nas.kill()
        refused = done(*COMMANDS[1], "--allow-away")
        assert refused.code == 4
        assert refused.lines[0]["unconfirmed"] == ["laptop", "nas"]
        assert refused.lines[0]["away"] == ["laptop"]
        assert "dayfly forget" in refused.err
