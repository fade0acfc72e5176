"""`simulate.py --all` shares its time among all simulations, and calls none passed that did not run."""

import re
import shlex
import shutil

import pytest

from scripts.simulations.budget import RESERVE_S, ROOT, find_simulations, first_new_seed, run_all
from scripts.simulations.shares import Simulation, choose


def seeded(name="a.py::test_a"):
    return Simulation(f"tests/sim/{name}[{{}}]", next_seed=50)


def long_form():
    return Simulation("tests/sim/long.py", ("tests/sim/long.py::test_a", "tests/sim/long.py::test_b[x y]"))


@pytest.mark.parametrize(
    ("results", "exit_code", "verdict", "passed"),
    [
        ("a PASSED, b[x y] PASSED", 0, "passed", 2),
        ("a PASSED, b[x y] ", None, "UNFINISHED", 1),
        ("a FAILED, b[x y] ", None, "FAILED", 0),
        ("a PASSED, a ERROR, b[x y] PASSED", 1, "FAILED", 1),
        ("a PASSED, b[x y] SKIPPED", 0, "FAILED", 1),
        ("a PASSED, b[x y] XFAIL", 0, "UNFINISHED", 1),
        ("a PASSED, b[x y] ", -9, "FAILED", 1),
        ("a PASSED, b[x y] PASSED", 3, "FAILED", 1),
    ],
)
def test_only_a_case_that_ran_to_its_end_has_passed(results, exit_code, verdict, passed):
    simulation = long_form()
    assert simulation.verdict == "NOT RUN"
    output = "".join(f"tests/sim/long.py::test_{line} [ 50%]\n" for line in results.split(", "))
    simulation.next_batch(30).count(output, exit_code)
    assert (simulation.verdict, len(simulation.passed)) == (verdict, passed)


def test_each_test_gets_a_seed_then_the_long_forms_run_and_then_subjects_get_equal_time():
    long, alone, first, second = long_form(), seeded(), seeded("b/c.py::test_c"), seeded("b/d.py::test_d")
    order = []
    for _ in range(200):
        order.append(chosen := choose([long, alone, first, second]))
        batch = chosen.next_batch(30)
        batch.count("".join(f"{case} PASSED\n" for case in batch.cases), 0)
        chosen.used_s += 2 + len(batch.cases)
    assert order[:4] == [alone, first, second, long]
    assert long.batches == 1
    assert alone.used_s == pytest.approx(first.used_s + second.used_s, abs=60)
    assert alone.passed == [alone.test.format(seed) for seed in range(50, alone.next_seed)]


def test_each_release_moves_on_to_new_seeds(tmp_path):
    (tmp_path / "tests/releases").mkdir(parents=True)
    firsts = []
    for release in ("0.9.0", "0.11.0", "0.11.1", "0.12.0", "1.0.0"):
        with (tmp_path / "tests/releases/commits.txt").open("a") as file:
            file.write(f"{release} abc\n")
        firsts.append(first_new_seed(tmp_path))
    assert all(later - earlier >= 10**6 for earlier, later in zip([0, *firsts], firsts, strict=False))


@pytest.mark.heavy
def test_every_simulation_of_the_manual_is_found():
    found = find_simulations(first_new_seed(), ROOT)
    section = (ROOT / "docs/contributing/testing.md").read_text().partition("## Simulate a cluster")[2]
    listed = set(re.findall(r"^\|.*\| `(tests/sim/\S+)` \|$", section, re.MULTILINE))
    assert {one.subject for one in found if not one.cases} == listed
    long = {one.test.rpartition("/")[2] for one in found if one.cases}
    assert long >= {"test_days.py", "test_fleet.py", "test_full_stores.py", "test_year.py"}


def project(root, monkeypatch, source):
    """Write a project with one file of tests. Its pytest starts quickly, with only one plugin."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pytest_timeout")
    (root / "tests/sim").mkdir(parents=True)
    shutil.copy(ROOT / "tests/seeds.py", root / "tests")
    head = "import os, time, pytest\nfrom tests.seeds import seeds\n"
    (root / "tests/sim/test_toy.py").write_text(head + source)
    return root


@pytest.mark.heavy
def test_a_failed_seed_comes_with_the_command_that_repeats_it(tmp_path, monkeypatch, capsys):
    source = """
@pytest.mark.parametrize("seed", [*seeds(1), pytest.param(7, id="pinned")])
def test_toy(seed):
    assert seed < 102, "a record is lost"

if os.environ.get("DAYFLY_TEST_LONG"):
    def test_long():
        assert os.environ["DAYFLY_TEST_LONG"]
"""
    assert run_all(250, 100, project(tmp_path, monkeypatch, source)) == 1
    shown = capsys.readouterr()
    assert "a record is lost" in shown.err
    assert re.search(r"toy +2 +\d+ s  FAILED", shown.out)
    assert re.search(r"long form of test_toy.py +2/2 +\d+ s  passed", shown.out)
    command = ["SEEDS=102-102", "./scripts/test", "tests/sim/test_toy.py::test_toy[102]", "--timeout", "0"]
    assert shlex.join(command) in shown.out


@pytest.mark.heavy
def test_a_simulation_that_outlasts_the_budget_is_ended_and_has_not_passed(tmp_path, monkeypatch, capsys):
    source = '@pytest.mark.parametrize("seed", seeds(1))\ndef test_toy(seed):\n    time.sleep(3600)\n'
    assert run_all(RESERVE_S + 3, 100, project(tmp_path, monkeypatch, source)) == 3
    assert "passed" not in capsys.readouterr().out


@pytest.mark.heavy
def test_an_interrupted_run_has_not_passed(tmp_path, monkeypatch, capsys):
    def choose_until_a_seed_has_passed(simulations):
        if simulations[0].passed:
            raise KeyboardInterrupt
        return choose(simulations)

    monkeypatch.setattr("scripts.simulations.budget.choose", choose_until_a_seed_has_passed)
    source = '@pytest.mark.parametrize("seed", seeds(1))\ndef test_toy(seed):\n    pass\n'
    assert run_all(250, 100, project(tmp_path, monkeypatch, source)) == 3
    assert capsys.readouterr().out.endswith("  passed\nnothing failed, but the run was interrupted\n")
