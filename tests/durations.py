"""A pytest plugin: end each run with the tests, files and folders that took the most time and CPU time.

A test's CPU time includes the processes that ended during it. So a node that several tests share counts
for the last of them.
"""

import os
from collections import Counter
from collections.abc import Callable

import pytest

from tests.forked import copies_cpu_s

SHOWN = 20

_CPU_AT_SETUP_S = pytest.StashKey[float]()


def _cpu_s() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system + copies_cpu_s()


def pytest_configure(config: pytest.Config) -> None:
    if config.option.durations is None:
        config.option.durations = SHOWN
        config.option.durations_min = 1.0


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item):
    item.stash[_CPU_AT_SETUP_S] = _cpu_s()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo):
    if call.when == "teardown":
        item.user_properties.append(("cpu_s", _cpu_s() - item.stash[_CPU_AT_SETUP_S]))
    return (yield)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print the sums. They include set-up, and in a parallel run they exceed the time that it took."""
    shown = config.option.durations or None
    _print(terminalreporter, "tests", lambda test_id: test_id, shown)
    _print(terminalreporter, "files", _file, shown)
    _print(terminalreporter, "folders", _folder, None)


def _file(test_id: str) -> str:
    return test_id.partition("::")[0]


def _folder(test_id: str) -> str:
    return "/".join(_file(test_id).split("/")[:2])


def _print(
    terminal: pytest.TerminalReporter, title: str, group_of: Callable[[str], str], shown: int | None
) -> None:
    elapsed_s = Counter()
    cpu_s = Counter()
    for reports in terminal.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                group = group_of(report.nodeid)
                elapsed_s[group] += report.duration
                cpu_s[group] += dict(report.user_properties).get("cpu_s", 0.0)
    groups = [group for group, _ in cpu_s.most_common(shown) if elapsed_s[group] >= 1.0]
    if groups:
        terminal.section(f"{title} by CPU time")
    for group in groups:
        terminal.line(f"{cpu_s[group]:6.1f}s CPU in {elapsed_s[group]:6.1f}s {group}")
