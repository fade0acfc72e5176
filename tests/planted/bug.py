"""Mutation testing by hand: a bug patches the product during one test, and its catcher, an existing test or a
few seeds of the simulator, must then fail.

A bug goes in by a seam: a public method, function or constant. A private name would tie it to the inside of
the code. A rule that has no seam needs no bug if a table of cases covers it.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from inspect import iscoroutinefunction
from pathlib import Path

import pytest
import trio

from tests.sim.plan import Options
from tests.sim.run import run_seed

ROOT = Path(__file__).parents[2]


@dataclass(frozen=True, slots=True)
class Catcher:
    """`run` must fail if the bug is planted."""

    name: str
    run: Callable[[], None]


@dataclass(frozen=True, slots=True)
class Bug:
    """A mistake that programs like this one have had.

    Attributes:
        what: its effect.
        says: a pattern for the failure, to be sure that this bug caused it; None accepts any.
    """

    name: str
    what: str
    plant: Callable[[pytest.MonkeyPatch], None]
    catcher: Catcher
    says: str | None = None


def case(function: Callable[..., None] | Callable[..., Awaitable[None]], *arguments: object) -> Catcher:
    """Return a catcher that runs one test function with these arguments."""
    path = Path(function.__code__.co_filename).relative_to(ROOT)
    name = f"{path}::{function.__name__}"
    return Catcher(name, partial(_call, function, arguments))


def _call(function: Callable[..., object], arguments: tuple[object, ...]) -> None:
    if not iscoroutinefunction(function):
        function(*arguments)
        return
    try:
        trio.run(function, *arguments)
    except BaseExceptionGroup as group:
        failed, others = group.split(AssertionError)
        if failed is None or others is not None:
            raise
        raise AssertionError(str(failed.exceptions)) from group


def seeds(count: int, options: Options) -> Catcher:
    """Return a catcher that runs the seeds 0 to `count - 1` of the simulator until one fails."""

    def run() -> None:
        for seed in range(count):
            failure = run_seed(seed, options).failure
            assert failure is None, f"seed {seed}: {failure}"

    tier = " with few links" if options.partial else ""
    return Catcher(f"tests/sim ({count} seeds of {options.nodes} nodes{tier})", run)


# Small clusters with all faults. Each takes 0.1 s, and a few find most bugs.
SEEDS = seeds(20, Options(nodes=5, records=60, seconds=10))

# Partial views, with many crashes.
PARTIAL = seeds(16, Options(nodes=10, records=20, seconds=8, churn=3, partial=True))
