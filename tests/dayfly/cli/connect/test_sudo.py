"""`sudo -E`: root with a user's HOME, and that user afterwards."""

import errno
import os
import signal
from pathlib import Path

import pytest
from click.testing import CliRunner

from dayfly.cli.main import cli
from node.settings import sources
from node.settings.folders import cache_folder, config_folder
from tests.processes import free_port


@pytest.fixture
def home(tmp_path, monkeypatch):
    (home := tmp_path / "home").mkdir()
    monkeypatch.setenv("HOME", str(home))
    for name in ("STATE", "CONFIG", "DATA", "CACHE"):
        monkeypatch.delenv(f"XDG_{name}_HOME", raising=False)
    monkeypatch.chdir(tmp_path)
    return home


def run(*arguments):
    result = CliRunner().invoke(cli, arguments, catch_exceptions=False)
    return result.exit_code, result.output


def become_root(home, monkeypatch, by="sudo"):
    if os.geteuid() == 0:
        for path in (home, *home.rglob("*")):
            os.chown(path, 4321, 4321)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("SUDO_UID", str(home.stat().st_uid) if by == "sudo" else "")
    monkeypatch.setattr(os, "getlogin", lambda: "ann" if by == "su" else "root")
    monkeypatch.setattr(Path, "owner", lambda _: "ann")


def lock(folder, monkeypatch):
    """Refuse access to what is in `folder`. A mode would not hold root back."""

    def guarded(real):
        def call(path, *more, **options):
            if not isinstance(path, int) and folder in Path(os.fsdecode(path)).parents:
                raise PermissionError(errno.EACCES, "Permission denied", str(path))
            return real(path, *more, **options)

        return call

    monkeypatch.setattr(os, "stat", guarded(os.stat))
    monkeypatch.setattr(os, "access", lambda path, mode: path != folder and os.path.exists(path))


@pytest.mark.parametrize("levels_up", [0, 1])
@pytest.mark.parametrize("file_here", [False, True])
def test_settings_that_cannot_be_read_stop_the_node(home, monkeypatch, levels_up, file_here):
    run("init")
    if file_here:
        Path("dayfly.toml").write_text('ttl = "1h"\n')
    with monkeypatch.context() as patch:
        lock((config_folder() / "x").parents[levels_up], patch)
        code, output = run("up", "--print-config")
        assert code == 2
        assert "Permission denied" in output
        assert "sudo" in output
        assert run("up", "--print-config", "--config", os.devnull)[0] == 0


def test_a_home_that_is_closed_altogether_has_no_settings(home, monkeypatch):
    with monkeypatch.context() as patch:
        lock(home, patch)
        assert run("up", "--print-config")[0] == 0


def test_a_closed_folder_of_the_machine_is_skipped_with_a_warning(home, tmp_path, monkeypatch):
    (shared := tmp_path / "etc").mkdir()
    with monkeypatch.context() as patch:
        patch.setattr(sources, "SHARED_FOLDER", shared)
        lock(shared, patch)
        code, output = run("up", "--print-config")
        assert code == 0
        assert f"cannot open {shared}" in output
        assert run("init")[0] == 0
        assert "cannot open" not in run("up", "--print-config")[1]


@pytest.mark.parametrize("set_up", [False, True])
def test_root_leaves_nothing_in_a_users_home(home, monkeypatch, set_up):
    lines = ["init --force", "service install", "logout --all", "inbox in", "token list"]
    if set_up:
        run("init", "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0")
        lines += ["up", "init --certificate"]
    become_root(home, monkeypatch)
    monkeypatch.setattr(signal, "signal", lambda *_: None)  # `inbox` would keep its handler
    monkeypatch.setenv("DAYFLY_NODE", str(free_port()))
    before = set(home.rglob("*"))
    for line in lines:
        code, output = run(*line.split())
        assert code in (1, 2, 3), line
        assert "without sudo" in output, line
        assert "chown" not in output, line
    with pytest.raises(RuntimeError):  # `send` then keeps nothing for a resume
        cache_folder()
    assert set(home.rglob("*")) == before


@pytest.mark.parametrize(("by", "code"), [("sudo", 1), ("su", 1), ("container", 0)])
def test_only_the_homes_owner_is_stopped_as_root(home, monkeypatch, by, code):
    become_root(home, monkeypatch, by)
    assert run("init")[0] == code
