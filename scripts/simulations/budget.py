"""Run all simulations of tests/sim on all cores, within a time budget, and show how far each came.

The simulations are found, not listed: each test with a case for every seed of `tests.seeds.seeds`, and each
file of tests that reads `DAYFLY_TEST_LONG`.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import click

from scripts.simulations.shares import BATCH_S, FAILURES_MAX, LONG, Batch, Simulation, choose, simulations_in
from scripts.simulations.show import progress_bar

ROOT = Path(__file__).resolve().parents[2]
FOLDER = "tests/sim"

SEEDS_PER_RELEASE = 1_000_000

# A seed that no test pins, so that it marks the tests that take their seeds from `SEEDS`.
MARK_SEED = 987_654_321

# A seed that takes longer fails, as one that hangs. The long forms have only the budget.
SEED_TIMEOUT_S = 600

# The part of the budget that is kept for starting this script and for ending the last batches.
RESERVE_S = 5.0

POLL_S = 0.1


def first_new_seed(root: Path = ROOT) -> int:
    """Return the first of the seeds that belong to the code after the newest release."""
    release = (root / "tests/releases/commits.txt").read_text().splitlines()[-1].split()[0]
    major, minor, patch = map(int, release.split(".")[:3])
    return ((major * 100 + minor) * 100 + patch) * SEEDS_PER_RELEASE


def run_all(budget_s: float, first_seed: int, root: Path = ROOT) -> int:
    """Return the exit code. Ctrl-C ends the run early, with its results, but never with 0."""
    end_s = time.monotonic() + budget_s - RESERVE_S
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    click.echo(f"{budget_s / 60:g} min on {cores} cores, from seed {first_seed}")
    try:
        simulations = find_simulations(first_seed, root, timeout_s=end_s - time.monotonic())
    except subprocess.TimeoutExpired:
        click.echo("no simulation has run: the time was too short to find them; raise --minutes", err=True)
        return 3
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory(prefix="dayfly-sim-") as scratch:
            _share(simulations, cores, end_s, root, scratch)
    except KeyboardInterrupt:
        return _show(simulations, was_interrupted=True)
    finally:
        signal.signal(signal.SIGTERM, before)
    return _show(simulations, was_interrupted=False)


def find_simulations(first_seed: int, root: Path, timeout_s: float | None = None) -> list[Simulation]:
    """Ask pytest for the tests. Raises TimeoutExpired, or ClickException if there are none."""
    found = subprocess.run(
        _pytest("--collect-only", "-q", FOLDER),
        cwd=root,
        env=_environment(f"SEEDS={MARK_SEED}-{MARK_SEED}") | {LONG: "1"},  # a long form may add cases
        capture_output=True,
        text=True,
        timeout=timeout_s,
        check=False,
    )
    ids = [line for line in found.stdout.splitlines() if line.startswith(FOLDER) and "::" in line]
    files = sorted(file for file in (root / FOLDER).rglob("test_*.py") if LONG in file.read_text())
    simulations = simulations_in(ids, MARK_SEED, [f.relative_to(root).as_posix() for f in files], first_seed)
    if found.returncode or not simulations:
        raise click.ClickException(f"pytest cannot collect {FOLDER}:\n{found.stdout[-2000:]}{found.stderr}")
    return simulations


def _pytest(*arguments: str) -> list[str]:
    return [sys.executable, "-u", "-m", "pytest", "-p", "no:cacheprovider", "--color=no", *arguments]


def _environment(variable: str) -> dict[str, str]:
    name, _, value = variable.partition("=")
    # Without cached bytecode, each batch would compile the whole product.
    dropped = ("SEEDS", LONG, "PYTEST_ADDOPTS", "PYTHONDONTWRITEBYTECODE")
    return {key: text for key, text in os.environ.items() if key not in dropped} | {name: value}


class _Process:
    """A batch that runs."""

    def __init__(self, batch: Batch, root: Path, scratch: str) -> None:
        self.batch = batch
        self._counted_s = time.monotonic()
        self._log = tempfile.TemporaryFile(dir=scratch)  # noqa: SIM115 - `end` closes it
        timeout_s = 0 if batch.simulation.cases else SEED_TIMEOUT_S
        options = ("-v", "--tb=short", f"--maxfail={FAILURES_MAX}", f"--timeout={timeout_s}")
        self.process = subprocess.Popen(
            _pytest(*options, *batch.cases),
            cwd=root,
            env=_environment(batch.variable) | {"TMPDIR": scratch},  # a killed pytest leaves its folders
            stdin=subprocess.DEVNULL,
            stdout=self._log,
            stderr=self._log,
            process_group=0,  # Ctrl-C must not reach pytest, or that would look like a failure
        )

    def count_time(self) -> None:
        now_s = time.monotonic()
        self.batch.simulation.used_s += now_s - self._counted_s
        self._counted_s = now_s

    def end(self) -> None:
        """Kill pytest if it still runs, count its results, and print its failures."""
        exit_code = self.process.poll()
        self.process.kill()
        self.process.wait()
        with self._log:
            self._log.seek(0)
            output = self._log.read().decode(errors="replace")
        if commands := self.batch.count(output, exit_code):
            causes = [line for line in output.splitlines() if line.startswith("E ")] or output.splitlines()
            click.echo("\n".join([*causes[:20], *(f"failed: {command}" for command in commands)]), err=True)


def _share(simulations: list[Simulation], cores: int, end_s: float, root: Path, scratch: str) -> None:
    """Keep one batch running on each core, until `end_s` or until no simulation is open."""
    running: list[_Process] = []
    try:
        with progress_bar(counts=False) as progress:
            total_s = end_s - time.monotonic()
            task = progress.add_task("simulations", total=total_s)
            while (left_s := end_s - time.monotonic()) > 0:
                progress.update(task, completed=total_s - left_s)
                for one in running:
                    one.count_time()
                for one in [one for one in running if one.process.poll() is not None]:
                    running.remove(one)
                    one.end()
                if len(running) < cores and (simulation := choose(simulations)):
                    running.append(_Process(simulation.next_batch(BATCH_S), root, scratch))
                elif not running:
                    break
                time.sleep(POLL_S)
    finally:
        for one in running:
            one.end()


def _show(simulations: list[Simulation], *, was_interrupted: bool) -> int:
    """Print a row for each simulation, and return the exit code."""
    click.echo(f"{'':<54}{'seeds':>7}{'time':>7}  result")
    for subject in sorted({one.subject for one in simulations}):
        click.echo(subject)
        for one in (one for one in simulations if one.subject == subject):
            if one.cases:
                name, passed = f"long form of {Path(one.test).name}", f"{len(one.passed)}/{len(one.cases)}"
            else:
                name = one.test.partition("::test_")[2].replace("[{}]", "").replace("_", " ")
                passed = str(len(one.passed))
            click.echo(f"  {name[:52]:<52}{passed:>7}{one.used_s:>5.0f} s  {one.verdict}")
    if commands := [command for one in simulations for command in one.failed]:
        click.echo("\n".join(["to repeat the failures:", *commands]))
        return 1
    if was_interrupted:
        click.echo("nothing failed, but the run was interrupted")
        return 3
    if short := sum(one.verdict != "passed" for one in simulations):
        click.echo(f"nothing failed, but the time was too short for {short} simulations; raise --minutes")
        return 3
    click.echo(f"all {len(simulations)} simulations passed")
    return 0
