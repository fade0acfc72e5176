"""A pytest plugin: end each run with the slowest tests, the slowest files, and the sum for each folder."""

from collections import Counter

import pytest

SHOWN = 20


def pytest_configure(config: pytest.Config) -> None:
    if config.option.durations is None:
        config.option.durations = SHOWN
        config.option.durations_min = 1.0


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the sums. They include set-up and waiting, so in a parallel run they exceed the time it took."""
    files, folders = Counter(), Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                path = report.nodeid.partition("::")[0]
                files[path] += report.duration
                folders["/".join(path.split("/")[:2])] += report.duration
    if len(files) > SHOWN:
        _print(terminalreporter, f"slowest {SHOWN} files", files.most_common(SHOWN))
    _print(terminalreporter, "sum for each folder", folders.most_common())


def _print(terminal: pytest.TerminalReporter, title: str, rows: list[tuple[str, float]]) -> None:
    if rows:
        terminal.section(title)
    for name, seconds in rows:
        terminal.line(f"{seconds:7.1f}s {name}")
