"""Which steps `scripts/test` runs, in a copy whose Python only prints its arguments."""

import os
import shutil
import subprocess

import pytest

from tests.processes import ROOT

PYTHON = """#!/bin/sh
echo "python $*"
case "$*" in *"$FAILS"*) exit 1 ;; esac
"""
PLANTED = "-n 3 tests/planted"


@pytest.fixture
def run(tmp_path):
    for folder in (".ci", ".venv/bin", "scripts/benches", "tests/planted", "tests/scripts"):
        (tmp_path / folder).mkdir(parents=True)
    for file in (
        "scripts/bench.py",
        "scripts/compare.py",
        "tests/planted/bug.py",
        "tests/scripts/test_bench.py",
    ):
        (tmp_path / file).touch()
    for script in ("scripts/test", "scripts/environment.sh"):
        shutil.copy(ROOT / script, tmp_path / script)
    (tmp_path / ".venv/bin/python").write_text(PYTHON)
    (tmp_path / ".venv/bin/python").chmod(0o755)

    def run(*arguments, fails="nothing at all"):
        environment = {"PATH": os.environ["PATH"], "FAILS": fails}
        command = [tmp_path / "scripts/test", *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60)

    return run


@pytest.mark.parametrize(("fails", "step"), [("--platform darwin", "mypy"), ("--ignore", "most tests")])
def test_a_long_run_goes_on_after_a_failed_step_and_names_it_last(run, fails, step):
    done = run("--all", fails=fails)
    assert done.returncode == 1
    assert "== browser and videos: ok" in done.stdout
    assert done.stderr.splitlines()[-1] == f"== FAILED: {step}"


def test_the_tests_of_a_tool_run_until_they_have_passed_with_its_present_files(run, tmp_path):
    assert run("--all", fails=PLANTED).returncode == 1
    assert PLANTED in run("--all").stdout
    assert PLANTED not in run("--all").stdout
    assert PLANTED in run("--release").stdout
    (tmp_path / "tests/planted/bug.py").write_text("# changed")
    assert PLANTED in run("--all").stdout
