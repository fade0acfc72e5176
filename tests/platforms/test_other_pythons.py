"""The main job with Pythons that lack what Debian's has."""

import os
import sys
from pathlib import Path

import pytest

from tests.platforms.main_job import Machine, main_job
from tests.processes import ROOT

pytestmark = pytest.mark.heavy


def environment(home: Path) -> dict[str, str]:
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("DAYFLY_", "XDG_"))}
    return kept | {"HOME": str(home), "PYTHONPATH": str(ROOT)}


def test_as_on_a_mac_with_its_256_open_files(tmp_path: Path) -> None:
    """The node raises the soft limit, so it has no reason to warn."""
    mac = [sys.executable, "-P", Path(__file__).with_name("as_mac.py"), "darwin"]
    with Machine(["prlimit", "--nofile=256:", *mac], tmp_path, environment(tmp_path)) as machine:
        assert "limit for open files" not in main_job(machine)


def test_on_linux_without_its_socket_options_and_with_a_hard_limit_of_256_files(tmp_path: Path) -> None:
    bare = [sys.executable, "-P", Path(__file__).with_name("as_mac.py"), "linux"]
    with Machine(["prlimit", "--nofile=256:256", *bare], tmp_path, environment(tmp_path)) as machine:
        assert "limit for open files" in main_job(machine)
