"""Decide which simulation runs next and with how many cases, and count the results. This does no I/O."""

import re
import shlex
from dataclasses import dataclass, field

LONG = "DAYFLY_TEST_LONG"

# A batch is one run of pytest, whose start takes a few seconds.
BATCH_S = 30.0
BATCH_CASES_MAX = 1000

# Further failures probably have the same cause, so the other simulations get the time.
FAILURES_MAX = 3

_RESULT = re.compile(r"^(\S+::.+?) (PASSED|FAILED|ERROR|XFAIL)\b", re.MULTILINE)


@dataclass
class Simulation:
    """A test that has a case for every seed, or the long form of a file's tests.

    Attributes:
        test: pytest's id of the test, with `{}` in place of the seed. For a long form, the file.
        cases: the ids of a long form's tests; empty for a test with seeds.
        next_seed: the first seed that no batch has got.
        used_s: the time of all batches, also of those that still run.
    """

    test: str
    cases: tuple[str, ...] = ()
    next_seed: int = 0
    batches: int = 0
    used_s: float = 0.0
    passed: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)

    @property
    def subject(self) -> str:
        """The folder or the file directly in tests/sim."""
        return "/".join(self.test.partition("::")[0].split("/")[:3])

    @property
    def is_open(self) -> bool:
        """Whether it can take another batch."""
        return not self.batches if self.cases else len(self.failed) < FAILURES_MAX

    @property
    def verdict(self) -> str:
        if self.failed:
            return "FAILED"
        if not self.batches:
            return "NOT RUN"
        return "passed" if len(self.passed) >= max(len(self.cases), 1) else "UNFINISHED"

    def next_batch(self, batch_s: float) -> Batch:
        """Hand out about as many cases as fit into `batch_s`, but at most 8 times as many as have passed."""
        self.batches += 1
        if self.cases:
            return Batch(self, dict.fromkeys(self.cases, f"{LONG}=1"), f"{LONG}=1")
        done = len(self.passed)
        fitting = int(batch_s * done / self.used_s) if done else 1
        seeds = range(self.next_seed, self.next_seed + max(min(fitting, 8 * done, BATCH_CASES_MAX), 1))
        self.next_seed = seeds.stop
        cases = {self.test.replace("{}", str(seed)): f"SEEDS={seed}-{seed}" for seed in seeds}
        return Batch(self, cases, f"SEEDS={seeds[0]}-{seeds[-1]}")


@dataclass
class Batch:
    """One run of pytest.

    Attributes:
        cases: pytest's ids, each with the variable that repeats only this case.
        variable: `NAME=VALUE` for the environment of the whole batch.
    """

    simulation: Simulation
    cases: dict[str, str]
    variable: str

    def count(self, output: str, exit_code: int | None) -> list[str]:
        """Count the results in the output of `pytest -v`, and return the commands that repeat the failures.

        `exit_code` is None if the time was up. Cases without a result then count neither way. Nor does an
        expected failure, which is a known limit.
        """
        results = dict(_RESULT.findall(output))  # a failed teardown follows, and replaces, the PASSED
        failed = [case for case in self.cases if results.get(case) in ("FAILED", "ERROR")]
        missing = [case for case in self.cases if case not in results]
        if exit_code is not None and not failed and (missing or exit_code):
            failed = missing[:1] or [*self.cases][-1:]  # the case was skipped, or pytest itself has died
        self.simulation.passed += [c for c in self.cases if results.get(c) == "PASSED" and c not in failed]
        commands = [f"{self.cases[case]} ./scripts/test {shlex.quote(case)} --timeout 0" for case in failed]
        self.simulation.failed += commands
        return commands


def simulations_in(ids: list[str], seed: int, long_files: list[str], first_seed: int) -> list[Simulation]:
    """Return the simulations among the tests that pytest has collected with only `seed` in `SEEDS`."""
    seeded = [test.replace(str(seed), "{}") for test in ids if str(seed) in test]
    fixed = [test for test in ids if str(seed) not in test]
    long = {file: tuple(test for test in fixed if test.startswith(f"{file}::")) for file in long_files}
    return [
        *(Simulation(test, next_seed=first_seed) for test in seeded),
        *(Simulation(file, cases) for file, cases in long.items() if cases),
    ]


def choose(simulations: list[Simulation]) -> Simulation | None:
    """Return the simulation that runs next.

    First each test gets one seed. The long forms follow, because they count only if they end. After them
    each subject gets the same time, which its tests share equally.
    """

    def rank(one: Simulation) -> tuple[bool, bool, float]:
        siblings = sum(other.subject == one.subject and not other.cases for other in simulations)
        return one.batches > 0, bool(one.cases), one.used_s * siblings

    return min((one for one in simulations if one.is_open), key=rank, default=None)
