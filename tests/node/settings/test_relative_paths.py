"""A relative path in `dayfly.toml` starts at that file's folder."""

from pathlib import Path

import pytest

from node.settings import values
from node.settings.config import load
from node.settings.sources import ConfigError, check_moved_key, check_moved_store, gather, read_setting
from node.settings.table import SETTINGS
from storage.data_dir import JOURNAL_NAME

FILE = Path("settings/dayfly.toml")


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    FILE.parent.mkdir()


@pytest.mark.parametrize("key", [setting.key for setting in SETTINGS if setting.parse is values.path])
def test_only_a_relative_path_in_the_file_moves(key, tmp_path):
    for written, meant in {
        "a/b": tmp_path / "settings/a/b",
        "~/a": Path.home() / "a",
        tmp_path / "a": tmp_path / "a",
        "": None,
    }.items():
        FILE.write_text(f"{key} = '{written}'")
        assert read_setting(gather({}, {}, FILE), key) == meant
    assert read_setting(gather({key: ["a"]}, {}, FILE), key) == Path("a")
    assert read_setting(gather({}, {f"DAYFLY_{key.upper()}": "a"}, FILE), key) == Path("a")


def test_a_secret_is_read_beside_the_file_also_at_a_reload(tmp_path):
    secret = tmp_path / "settings/secret"
    secret.touch(0o600)
    secret.write_text("http://one.example")
    FILE.write_text('write_token = "file:secret"\ntarget = ["file:secret, http://two.example"]')
    config = load(gather({}, {}, FILE))
    assert config.secret_files == (("write_token", f"file:{secret}"),)
    assert [target.name for target in config.target] == ["one.example", "two.example"]


def test_a_store_under_the_current_folder_is_not_left_behind(tmp_path, monkeypatch):
    FILE.write_text('data_dir = "store"')
    old, new = tmp_path / "store", tmp_path / "settings/store"
    old.mkdir()
    check_moved_store(gather({}, {}, FILE))
    (old / JOURNAL_NAME).touch()
    with pytest.raises(ConfigError) as refused:
        check_moved_store(gather({}, {}, FILE))
    assert str(old) in str(refused.value)
    assert str(new) in str(refused.value)
    check_moved_store(gather({"data_dir": ["store"]}, {}, FILE))
    old.rename(new)
    monkeypatch.chdir(FILE.parent)
    check_moved_store(gather({}, {}, Path(FILE.name)))


def test_a_key_under_the_current_folder_is_named(tmp_path):
    """The advice for a missing file is to make a new key, which would part the node from its cluster."""
    FILE.write_text('key_file = "cluster.key"')
    old, new = tmp_path / "cluster.key", tmp_path / "settings/cluster.key"
    check_moved_key(gather({}, {}, FILE))
    old.touch()
    with pytest.raises(ConfigError) as refused:
        check_moved_key(gather({}, {}, FILE))
    assert str(old) in str(refused.value)
    assert str(new) in str(refused.value)
    check_moved_key(gather({"key_file": ["cluster.key"]}, {}, FILE))
    new.touch()
    check_moved_key(gather({}, {}, FILE))
