"""`doctor` compares the running node with its settings."""

import json
from contextlib import nullcontext
from unittest.mock import patch

import pytest

from dayfly import run_node
from dayfly.cli.doctor import command, doctor
from tests.dayfly.cli.init_home import home, run  # noqa: F401 - a fixture
from tests.processes import free_port


@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("data_dir", ["", 'data_dir = "data"'])
def test_it_learns_from_the_settings_that_the_machine_should_be_watched(tmp_path, monkeypatch, data_dir):
    seen = []
    monkeypatch.setattr(doctor, "run_checks", lambda config, *_, **__: seen.append(config.down_after_s))
    (tmp_path / "dayfly.toml").write_text(f'down_after = "30s"\n{data_dir}')
    run("doctor")
    assert seen == [30]


def key_findings(*arguments):
    with patch.object(doctor, "logging_to_stderr", lambda *_: nullcontext()):  # It needs a real file.
        found = map(json.loads, run("doctor", "--no-multicast", *arguments)[1].splitlines())
    return [(each["level"], each["fix"].split(": ")[-1]) for each in found if each["check"] == "key"]


@pytest.mark.usefixtures("home")
def test_it_says_that_no_node_would_start_without_a_key(tmp_path, monkeypatch):
    (tmp_path / "dayfly.toml").write_text(f"private = true\nhttp = {free_port()}")
    assert key_findings() == [("bad", "open = true")]
    assert key_findings("--open") == []
    monkeypatch.setattr(command, "SHARED_FOLDER", tmp_path)  # The unit of that file may add the key.
    assert key_findings("--config", str(tmp_path / "dayfly.toml")) == []


@pytest.mark.usefixtures("home")
def test_it_warns_before_the_restart_that_upgrades_a_node_without_a_key(monkeypatch):
    with run_node(read_token="eye") as node:
        arguments = ("--http", node.url.removeprefix("http://"), "--read-token", "eye", "--token", "eye")
        assert key_findings(*arguments) == []
        monkeypatch.setattr(doctor, "VERSION", "99.0.0")
        assert key_findings(*arguments) == [("warning", "--open")]
