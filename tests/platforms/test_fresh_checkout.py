"""The README's two commands, in a fresh copy of the checkout, with the Pythons that people have.

These Pythons come from conda-forge. They are built against old kernel headers, so they lack some constants.
"""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.dayfly.demos import demo_command
from tests.foreign import TOOLS, need
from tests.platforms.main_job import Machine, main_job
from tests.processes import ROOT, free_port, wait_until
from tests.programs import running
from validator.md5 import sign

pytestmark = pytest.mark.usefixtures("package_index")

OF_UBUNTU = "3.12.3"
"""Ubuntu 24.04 stays at this version."""

NOWHERE = "http://127.0.0.1:9"
DEAD_PROXY = {"http_proxy": NOWHERE, "https_proxy": NOWHERE, "all_proxy": NOWHERE, "no_proxy": ""}


def set_up(folder: Path, version: str) -> Path:
    """Copy the checkout to `folder`, and let `scripts/test` install its packages for this Python."""
    need(python := TOOLS / "pythons" / version / "bin" / "python")
    left_out = shutil.ignore_patterns(".git", ".venv", ".*_cache", "__pycache__")
    shutil.copytree(ROOT, folder, ignore=left_out, dirs_exist_ok=True)
    (folder / "dayfly.toml").unlink(missing_ok=True)  # A developer's own settings are not in a fresh clone.
    run_tests(folder, "--version", PYTHON=str(python))
    return folder


def run_tests(checkout: Path, *arguments: str, **more: str) -> None:
    """Run `scripts/test` as a user would: a test may skip, and this run's variables are missing."""
    kept = {k: v for k, v in os.environ.items() if k != "CI" and not k.startswith(("PYTEST_", "TESTS_"))}
    done = subprocess.run([checkout / "scripts/test", *arguments], env=kept | more, capture_output=True)
    assert done.returncode == 0, (done.stdout[-6000:] + done.stderr).decode()


@pytest.fixture(scope="module")
def checkout(package_index, tmp_path_factory):
    return set_up(tmp_path_factory.mktemp("checkout"), OF_UBUNTU)


@pytest.mark.heavy
def test_the_tests_of_storage_pass_with_the_python_of_ubuntu(checkout):
    run_tests(checkout, "tests/storage", "-n", "0", "-m", "not heavy", **DEAD_PROXY)


@pytest.mark.heavy
def test_a_launch_carries_a_post_with_the_python_of_ubuntu(checkout):
    def post(port, route, body):
        command = ["curl", "--silent", "--fail", "--data", body, f"http://127.0.0.1:{port}/{route}"]
        return subprocess.check_output(command, text=True)

    need("curl")
    options = demo_command(port := free_port(count=8), "--json")
    with running(checkout / "scripts/launch", *options[options.index("demo") + 1 :], **DEAD_PROXY) as launch:
        launch.wait_for('"dashboard"')
        post(port, "postNewData", f'{{"id": "a", "raw": "hello", "signature": "{sign("hello")}"}}')
        wait_until(lambda: "hello" in post(port + 2, "listAllRecentData", "{}"), "the third node lists it")
        launch.process.terminate()
        launch.process.wait(60)


@pytest.mark.heavy
def test_the_main_job_with_the_python_of_ubuntu(checkout, tmp_path):
    with Machine([checkout / "scripts/dayfly"], tmp_path, os.environ | {"HOME": str(tmp_path)}) as machine:
        main_job(machine)


@pytest.mark.release
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("version", ["3.11", OF_UBUNTU, "3.13", "3.14", "3.15"])
def test_the_quick_tests_pass_with_each_python(tmp_path, version):
    run_tests(set_up(tmp_path, version), "--only", "tests", **DEAD_PROXY)
