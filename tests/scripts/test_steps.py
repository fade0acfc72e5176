"""Which steps `scripts/test` runs, in a copy whose Python only prints its arguments."""

import os
import shutil
import subprocess

import pytest
import yaml

from tests.processes import ROOT

PYTHON = """#!/bin/sh
echo "python $*"
case "$*" in *"$FAILS"*) exit 1 ;; esac
"""
PLANTED = "-n 3 tests/planted"

# These stand in for the programs that tell a machine's size.
MACHINE = {
    "nproc": "echo $CORES",
    "sysctl": "exit 1",
    "getconf": "if [ $1 = PAGESIZE ]; then echo 4096; else echo $((GIB * 260000)); fi",
    "grep": 'echo "$CONTAINER_BYTES"',
}


@pytest.fixture
def run(tmp_path):
    for folder in (".venv/bin", "scripts", ".ci", "tests/releases"):
        (tmp_path / folder).mkdir(parents=True)
    for script in ("scripts/test", "scripts/environment.sh", ".ci/run"):
        shutil.copy(ROOT / script, tmp_path / script)
    (tmp_path / ".venv/bin/python").write_text(PYTHON)
    (tmp_path / ".venv/bin/python").chmod(0o755)
    (tmp_path / ".ci/install").symlink_to(tmp_path / ".venv/bin/python")
    (tmp_path / "tests/releases/commits.txt").touch()

    for name, text in MACHINE.items():
        (tmp_path / ".venv/bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / ".venv/bin" / name).chmod(0o755)

    def run(*arguments, fails="nothing at all", script="scripts/test", **machine):
        path = f"{tmp_path}/.venv/bin:{os.environ['PATH']}"
        environment = {"PATH": path, "FAILS": fails, "CORES": "2", "GIB": "64"} | machine
        command = [tmp_path / script, *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60)

    return run


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("fails", "step"),
    [("--platform darwin", "mypy"), ("--ignore", "most tests"), ("--timeout", "simulators")],
)
def test_a_long_run_goes_on_after_a_failed_step_and_names_it_last(run, fails, step):
    done = run("--all", fails=fails)
    assert done.returncode == 1
    assert "== browser and videos: ok" in done.stdout
    assert done.stderr.splitlines()[-1] == f"== FAILED: {step}"


@pytest.mark.heavy
@pytest.mark.parametrize(("fails", "status"), [("nothing at all", 0), ("--ignore", 1), ("javascript", 1)])
def test_ci_ends_with_the_time_of_each_step(run, fails, status):
    done = run(script=".ci/run", fails=fails)
    assert done.returncode == status
    *steps, total = done.stdout.partition("== the time of each step\n")[2].splitlines()
    assert {"install", "JavaScript", "most tests", "simulators"} < {line.split(" s  ")[1] for line in steps}
    assert "in all" in total


def test_ci_without_the_history_fails_before_it_installs_anything(run, tmp_path):
    shutil.copy(ROOT / "tests/releases/commits.txt", tmp_path / "tests/releases")
    done = run(script=".ci/run")
    assert (done.returncode, done.stdout) == (1, "")
    assert "git fetch --unshallow" in done.stderr


@pytest.mark.heavy
def test_only_a_release_draws_new_examples(run):
    assert run("--all", fails="profile=random").returncode == 0
    assert run("--release", fails="profile=random").returncode == 1


@pytest.mark.heavy
def test_the_tests_of_the_tools_run_on_request_and_before_a_release(run):
    assert PLANTED not in run("--all").stdout
    for task in ("--tools", "--release"):
        assert run(task).returncode == 0
        assert run(task, fails=PLANTED).returncode == 1


@pytest.mark.heavy
@pytest.mark.parametrize(("fails", "step"), [("mypy", "mypy"), ("pytest", "quick tests")])
def test_a_quick_run_reports_both_types_and_tests(run, fails, step):
    done = run(fails=f"-m {fails}")
    assert done.returncode == 1
    assert commands(done) == commands(run())
    assert done.stderr.splitlines()[-1] == f"== FAILED: {step}"


@pytest.mark.heavy
def test_the_hosted_jobs_together_run_each_command_once(run):
    workflow = yaml.safe_load((ROOT / ".github/workflows/test.yml").read_text())
    jobs = [run(*job.split()) for job in workflow["jobs"]["all"]["strategy"]["matrix"]["arguments"]]
    assert all(commands(job) for job in jobs)
    assert commands(*jobs) == commands(run("--all"), run("--tools"))


@pytest.mark.heavy
@pytest.mark.parametrize("arguments", [["--all"], ["--all", "-k", "frozen"]])
def test_a_long_run_gives_pytest_a_path_or_marks_because_it_would_leave_out_the_heavy_tests(run, arguments):
    calls = [line.partition("-m pytest")[2] for line in commands(run(*arguments)) if "-m pytest" in line]
    assert calls
    for call in calls:
        assert " tests" in call.partition("--ignore")[0] or "-m not release" in call


@pytest.mark.parametrize(
    ("machine", "count"),
    [
        ({}, 4),
        ({"CORES": "16"}, 18),
        ({"CORES": "16", "GIB": "8"}, 8),
        ({"CORES": "16", "CONTAINER_BYTES": "2000000000"}, 2),
    ],
)
def test_the_number_of_processes_follows_cores_and_memory(run, machine, count):
    assert f"pytest -n {count} -m" in run("--only", "tests", **machine).stdout


def test_a_folder_runs_in_several_processes_and_a_file_in_one(run):
    assert commands(run("scripts", "-x")) == ["python -m pytest -n 4 scripts -x"]
    assert commands(run("scripts/test")) == ["python -m pytest scripts/test"]


def commands(*runs):
    return sorted(line for done in runs for line in done.stdout.splitlines() if "python -m" in line)
