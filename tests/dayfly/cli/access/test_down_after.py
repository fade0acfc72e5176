"""Whether `init` and `join` have a machine watched."""

import tomllib

import pytest

from node import system
from node.settings.config import load
from node.settings.folders import config_folder
from node.settings.sources import gather
from tests.dayfly.cli.init_home import files, home, run  # noqa: F401 - a fixture
from tests.dayfly.cli.init_home import inviter as inviter

pytestmark = pytest.mark.usefixtures("home")

LAPTOP = {"type": "Battery", "present": "1"}
NOT_ITS_OWN = [
    {"type": "Mains"},
    {"type": "UPS", "present": "1"},
    {"type": "Battery", "scope": "Device"},
    {"type": "Battery", "present": "0"},
]


@pytest.fixture(autouse=True)
def supplies(tmp_path, monkeypatch):
    monkeypatch.setattr(system, "POWER_SUPPLIES", str(tmp_path / "power"))

    def add(*supplies):
        for number, supply in enumerate(supplies):
            (folder := tmp_path / "power" / str(number)).mkdir(parents=True)
            for name, text in supply.items():
                (folder / name).write_text(f"{text}\n")

    return add


def written():
    return tomllib.loads((config_folder() / "dayfly.toml").read_text()).get("down_after")


@pytest.mark.parametrize("command", [("init",), ("join", "LINE")])
@pytest.mark.parametrize(
    ("power", "flags", "value", "said"),
    [
        ([], (), "30s", "yes, because it has no battery"),
        (NOT_ITS_OWN, (), "30s", "yes, because it has no battery"),
        ([*NOT_ITS_OWN, LAPTOP], (), None, "no, because it has a battery"),
        ([LAPTOP], ("--down-after", "2m"), "2m", "missing for 2m"),
        ([], ("--down-after", "off"), None, "no, as you asked"),
    ],
)
def test_the_choice_is_written_and_explained(supplies, inviter, command, power, flags, value, said):
    supplies(*power)
    code, output = run(*command, *flags)
    assert code == 0, output
    assert written() == value, output
    assert said in output, output
    assert "down_after = " in output, output


def test_other_systems_are_not_watched(monkeypatch):
    monkeypatch.setattr(system, "has_battery", lambda: None)
    assert "may be a laptop" in run("init")[1]
    assert written() is None


@pytest.mark.parametrize("command", [("init",), ("join", "LINE")])
def test_a_wrong_value_writes_nothing_and_keeps_the_invitation(home, inviter, command):  # noqa: F811
    code, output = run(*command, "--down-after", "9s")
    assert code == 2
    assert "--down-after: '9s'" in output
    assert files(home) == {}
    assert inviter.used is False


@pytest.mark.parametrize("flags", [(), ("--down-after", "1m")])
def test_a_cluster_with_ed25519_is_joined_unwatched(inviter, flags):
    inviter.settings, inviter.signing_keys = {"validator": "ed25519"}, "keys"
    code, output = run("join", "LINE", *flags)
    assert code == 0, output
    assert written() is None, output
    assert "no, because with ed25519" in output, output


def test_ed25519_after_a_set_up_is_a_warning():
    run("init")
    signed = ("up", "--print-config", "--validator", "ed25519", "--validator-key-file", "public")
    code, output = run(*signed)
    assert code == 0, output
    assert "this machine is not watched" in output, output
    flags = {"validator": ["ed25519"], "validator_key_file": ["public"]}
    assert load(gather(flags, {}, None)).down_after_s is None
    assert run(*signed, "--down-after", "30s")[0] == 2


def test_doctor_takes_the_file_of_a_node_that_gets_its_data_directory_elsewhere(tmp_path, monkeypatch):
    monkeypatch.setattr("dayfly.cli.doctor.doctor.run_checks", lambda *_, **__: 0)
    (tmp_path / "dayfly.toml").write_text('down_after = "30s"')
    assert (run("doctor")[0], run("up", "--print-config")[0]) == (0, 2)
