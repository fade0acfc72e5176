"""Run a bench's cases in interleaved rounds, so that noise hits all alike, and report them.

A case returns figures, whose names end with their unit.
"""

import json
import statistics
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import click
from rich import box
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn
from rich.table import Table

from scripts.benches.machine import others_since, usage

Figures = Mapping[str, float]
# Progress callback: what is happening, and the fraction done.
Step = Callable[[str, float], None]

Measure = Callable[[Step], Figures]


@dataclass
class Case:
    """One column of the table."""

    name: str
    measure: Measure
    rounds: list[Figures] = field(default_factory=list[Figures])

    def median(self, figure: str) -> float:
        return statistics.median(r[figure] for r in self.rounds)


def in_stages(name: str, stages: Callable[[Step], Iterable[Figures]]) -> Case:
    """Return a case that prints each stage's figures to stderr at once, so that a late failure loses none."""

    def measure(step: Step) -> Figures:
        figures: dict[str, float] = {}
        for stage in stages(step):
            print(f"{name}:", *(f"{key}={number(value)}" for key, value in stage.items()), file=sys.stderr)
            figures.update(stage)
        return figures

    return Case(name, measure)


def percentile(values: list[float], percent: float) -> float:
    """Nearest-rank method."""
    rank = max(-(-len(values) * percent // 100), 1)
    return sorted(values)[int(rank) - 1]


def run_cases(
    bench: str,
    cases: list[Case],
    *,
    rounds: int,
    as_json: bool,
    compared: Sequence[str] = (),
) -> None:
    """For each figure in `compared`, add `<figure>_ratio`: relative to the first case of the same round."""
    columns = (TextColumn("{task.description}"), BarColumn(), TimeElapsedColumn())
    quiet = not sys.stderr.isatty()
    with Progress(*columns, console=Console(stderr=True), transient=True, disable=quiet) as progress:
        task = progress.add_task(bench, total=rounds * len(cases))
        for number in range(rounds):
            for place, case in enumerate(cases):
                done = number * len(cases) + place

                def step(what: str, part: float, case: Case = case, done: int = done) -> None:
                    progress.update(task, description=f"{case.name}: {what}", completed=done + part)

                before = usage()
                figures = {**case.measure(step), **others_since(before)}
                first = cases[0].rounds[number] if place else figures
                figures = {**{f"{c}_ratio": figures[c] / first[c] for c in compared}, **figures}
                case.rounds.append(figures)
                if as_json:
                    _echo_json({"bench": bench, "case": case.name, "round": number + 1, **case.rounds[-1]})
    if as_json:
        for case in cases:
            _echo_json(_summary(bench, case))
    else:
        Console().print(_table(bench, cases))


def _summary(bench: str, case: Case) -> dict[str, Any]:
    names = list(case.rounds[0])
    return {
        "bench": bench,
        "case": case.name,
        "rounds": len(case.rounds),
        "median": {f: case.median(f) for f in names},
        "lowest": {f: min(r[f] for r in case.rounds) for f in names},
    }


def _table(bench: str, cases: list[Case]) -> Table:
    rounds = len(cases[0].rounds)
    title = f"{bench}: median of {rounds} rounds (lowest to highest)" if rounds > 1 else bench
    table = Table(title=title, title_justify="left", box=box.SIMPLE_HEAD, pad_edge=False)
    table.add_column("figure", no_wrap=True)
    for case in cases:
        table.add_column(case.name)
    for figure in dict.fromkeys(figure for case in cases for figure in case.rounds[0]):
        table.add_row(figure, *(_cell(case, figure) for case in cases))
    return table


def _cell(case: Case, figure: str) -> str:
    if figure not in case.rounds[0]:
        return ""
    text = number(case.median(figure))
    values = [r[figure] for r in case.rounds]
    if len(values) > 1:
        text += f" ({number(min(values))} to {number(max(values))})"
    return text


def number(value: float) -> str:
    """Format with about three significant digits."""
    size = abs(value)
    return f"{value:,.0f}" if size >= 100 or value == int(value) else f"{value:.{1 if size >= 10 else 2}f}"


def _echo_json(value: Mapping[str, Any]) -> None:
    click.echo(json.dumps({k: round(v, 4) if isinstance(v, float) else v for k, v in value.items()}))
