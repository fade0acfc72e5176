"""A user without root installs Dayfly outside the checkout, with its dependencies from the index."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.foreign import need
from tests.installed import git_url
from tests.platforms.main_job import Machine, main_job
from tests.processes import ROOT

NOBODY = 65534
IS_ROOT = os.geteuid() == 0
AS_USER = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"] if IS_ROOT else []
PYTHON = Path(sys.executable).resolve()  # .venv may lie in root's home


@pytest.fixture
def home() -> Iterator[Path]:
    """A folder that another user can reach, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory(prefix="dayfly-home-") as folder:
        yield Path(folder)


def wheel(home: Path) -> str:
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", home]
    subprocess.run(build, cwd=ROOT, check=True)
    (built,) = home.glob("dayfly-*.whl")
    return str(built)


@pytest.mark.usefixtures("package_index")
@pytest.mark.parametrize(
    "source", [pytest.param(wheel, marks=pytest.mark.release), pytest.param(git_url, marks=pytest.mark.heavy)]
)
def test_it_installs_and_does_the_main_job(home: Path, source) -> None:
    need("git", PYTHON, *AS_USER[:1])
    requirement = source(home)
    shutil.copytree(Path(find_spec("pip").origin).parent, home / "pip")  # the new venv has none
    if IS_ROOT:
        subprocess.run(["chown", "-R", f"{NOBODY}:{NOBODY}", home], check=True)
    dropped = ("DAYFLY_", "XDG_", "PYTHON")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(dropped)}
    environment |= {"HOME": str(home), "PATH": os.defpath}
    for command in (
        [PYTHON, "-m", "venv", "--without-pip", "venv"],
        ["venv/bin/python", "-m", "pip", "install", "--quiet", "--no-compile", requirement],
    ):
        subprocess.run([*AS_USER, *command], cwd=home, env=environment, check=True)
    with Machine([*AS_USER, home / "venv" / "bin" / "dayfly"], home, environment) as machine:
        main_job(machine)
    assert (home / "second").stat().st_uid != 0
