"""Run each scenario with each system in a process of its own. They mostly wait, so several run at once."""

import tempfile
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from multiprocessing import get_context
from pathlib import Path

from scripts.benches.links.mirror import Mirror, nats_version
from scripts.benches.links.scenarios import SCENARIOS
from scripts.benches.links.sites import Sites
from scripts.benches.report import Case, Figures, Step
from tests.hosts.thin_link import thin_link
from tests.processes import ROOT, shared_folder
from tests.releases.wheels import unpack


def tables(
    names: Sequence[str], systems: Sequence[str], *, rounds: int, jobs: int, keep: Path | None
) -> Generator[tuple[str, list[Case]]]:
    """Start all runs. Yield a title for each scenario, and cases that wait for its results."""
    release = shared_folder() / "release"
    if any("release" in system for system in systems):
        unpack(release)
    codes = {
        "dayfly": [ROOT, ROOT],
        "release": [release, release],
        "to-release": [ROOT, release],
        "from-release": [release, ROOT],
    }
    started: dict[str, list[Case]] = {}
    with get_context("fork").Pool(jobs) as pool:
        for name in names:
            for system in systems:
                if system == "nats" and not SCENARIOS[name].with_nats:
                    continue
                prefix = f"{name}.{system}."
                folders = [
                    tempfile.mkdtemp(prefix=prefix, dir=keep or shared_folder()) for _ in range(rounds)
                ]
                results = pool.imap(partial(_run, name, codes.get(system)), map(Path, folders))
                label = f"NATS {nats_version()}" if system == "nats" else system
                title = f"{name} at {SCENARIOS[name].shape}"
                started.setdefault(title, []).append(Case(label, partial(_next_result, results)))
        yield from started.items()


def _next_result(results: Iterator[Figures], step: Step) -> Figures:
    step("running", 0.0)
    return next(results)


def _run(name: str, codes: list[Path] | None, folder: Path) -> Figures:
    scenario = SCENARIOS[name]
    with thin_link(scenario.shape) as link, ExitStack() as stack:
        sites = Sites(link, folder, stack, codes) if codes else Mirror(link, folder, stack)
        return {**scenario.play(sites), "missing_records": sites.missing(), **sites.faults()}
