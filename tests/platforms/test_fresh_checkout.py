"""The README's two commands, in a fresh copy of the checkout."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.dayfly.demos import demo_command
from tests.foreign import need
from tests.platforms.bare import bare_machine
from tests.platforms.main_job import Machine, main_job
from tests.processes import ROOT, free_port, wait_until
from tests.programs import Program, running
from validator.md5 import sign

pytestmark = pytest.mark.usefixtures("package_index")

FOLDER = Path("Zoë Projects/dayfly-main (1)")
"""Where the copy lies. A test that puts such a path into a shell line without quotes fails."""

WHOLE_RUN_S = 3600
"""The timeout for all quick tests together. Each of them also has its own."""

NOWHERE = "http://127.0.0.1:9"
DEAD_PROXY = {"http_proxy": NOWHERE, "https_proxy": NOWHERE, "all_proxy": NOWHERE, "no_proxy": ""}


def copy_checkout(home: Path) -> Path:
    """Copy the checkout to `FOLDER` in `home`, without its history, as a download is."""
    left_out = shutil.ignore_patterns(".git", ".venv", ".*_cache", ".hypothesis", "__pycache__")
    checkout = shutil.copytree(ROOT, home / FOLDER, ignore=left_out)
    (checkout / "dayfly.toml").unlink(missing_ok=True)  # A developer's own settings are not in a fresh clone.
    return checkout


def run(*command: str | Path, **more: str) -> str:
    """Run a command as a user would: a test may skip, and this run's variables are missing."""
    kept = {k: v for k, v in os.environ.items() if k != "CI" and not k.startswith(("PYTEST_", "TESTS_"))}
    done = subprocess.run(command, env=kept | more, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert done.returncode == 0
    return done.stdout


@pytest.fixture
def show_counts(request, capsys):
    """Provide a function that shows the skips and the counts in pytest's output, also if the test passes."""

    def show_counts(output: str) -> None:
        (counts,) = re.findall(r"^=+ (\d+ passed.*) =+$", output, re.MULTILINE)
        with capsys.disabled():
            print("", *re.findall("^SKIPPED .*", output, re.MULTILINE), sep="\n")
            print(f"{request.node.name}: {counts}")

    return show_counts


def carry_a_post(launch: Program, port: int, *prefix: object) -> None:
    """Post to the launcher's first node, and read from its third. `prefix` enters the launcher's network."""

    def post(port, route, body):
        curl = ["curl", "--silent", "--fail", "--data", body, f"http://127.0.0.1:{port}/{route}"]
        return subprocess.check_output([*map(str, prefix), *curl], text=True)

    need("curl")
    launch.wait_for('"dashboard"')
    post(port, "postNewData", f'{{"id": "a", "raw": "hello", "signature": "{sign("hello")}"}}')
    wait_until(lambda: "hello" in post(port + 2, "listAllRecentData", "{}"), "the third node lists it")


@pytest.fixture(scope="module")
def checkout(package_index, tmp_path_factory):
    """Copy the checkout, and let `scripts/test` install its packages."""
    checkout = copy_checkout(tmp_path_factory.mktemp("home"))
    run(checkout / "scripts/test", "--version", PYTHON=sys.executable)
    return checkout


@pytest.mark.heavy
@pytest.mark.timeout(WHOLE_RUN_S)
def test_the_quick_tests_pass(checkout, show_counts):
    show_counts(run(checkout / "scripts/test", "--only", "tests", **DEAD_PROXY))


@pytest.mark.heavy
def test_a_launch_carries_a_post(checkout):
    options = demo_command(port := free_port(count=8), "--json")
    with running(checkout / "scripts/launch", *options[options.index("demo") + 1 :], **DEAD_PROXY) as launch:
        carry_a_post(launch, port)
        launch.process.terminate()
        launch.process.wait(60)


@pytest.mark.heavy
def test_the_main_job(checkout, tmp_path):
    with Machine([checkout / "scripts/dayfly"], tmp_path, os.environ | {"HOME": str(tmp_path)}) as machine:
        main_job(machine)


@pytest.mark.release
@pytest.mark.timeout(WHOLE_RUN_S)
def test_both_commands_work_on_a_bare_machine(tmp_path, show_counts):
    copy_checkout(tmp_path)
    there = bare_machine(tmp_path, FOLDER)
    assert run(*there, "sh", "-c", "id -un; command -v python3").split() == [
        "nobody",
        "/usr/local/bin/python3",
    ]
    run(*there, "./scripts/launch", "--help")  # The set-up must not count towards the wait for the nodes.
    with running(*there, "./scripts/launch", "--json") as launch:
        carry_a_post(launch, 8080, "nsenter", "--net", "--target", launch.process.pid)
    show_counts(run(*there, "./scripts/test"))
