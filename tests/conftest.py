"""Settings for all tests: how processes share them, which examples property tests use, and no skips in CI.

With `pytest -n 4`, four processes run different files at the same time. All tests of one file run in one
process, in order, except in simulations and planted bugs. The longest files start first, so that no process
is left with a long file at the end.
"""

import contextlib
import fcntl
import gc
import os
import signal
import sys
from collections.abc import Generator
from importlib.util import find_spec
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling

from dayfly.cli.running.process import GC_THRESHOLDS
from tests.environment import isolate, package_index  # noqa: F401 - a fixture
from tests.foreign import TOOLS
from tests.installed import Installed, install
from tests.processes import shared_folder, use_temporary_state_folder

pytest_plugins = ["tests.durations", "tests.failed_parts", "tests.schemes"]

LONGEST_FIRST = (
    "dashboard/",
    "node/apps/media/",
    "hosts/test_forwarding.py",
    "hosts/test_members.py",
    "hosts/test_ten_hosts.py",
    "hosts/test_hub.py",
    "hosts/",
    "api/openapi/test_schemathesis.py",
    "sim/test_seeds.py",
    "platforms/",
    "sim/test_scale.py",
    "hostile/",
    "api/websockets/test_conformance.py",
    "test_architecture.py",
    "system/",
    "releases/",
    "deploy/",
    "sim/test_tiers.py",
    "dayfly/",
    "docs/",
    "sim/",
    "scripts/",
    "node/",
    "api/",
    "cluster/",
)
"""The order in which files start, by the beginning of their paths. All others follow."""

TOGETHER = {
    "dashboard/test_play.py": "videos",
    "dashboard/": "browser",
    "api/apps/media/": "videos",
    "node/apps/media/": "videos",
    "system/test_videos.py": "videos",
}
"""Files that run one after another in one process, because they share a browser or keep a core busy."""

SHARED_RUNS = ("sim/test_scale.py", "sim/test_seeds.py")
"""Simulations whose tests read the same runs. Each further process would have to repeat those runs."""

IN_CI = os.environ.get("CI", "") not in ("", "0", "false")

HEAVY_IMPORTS = {
    "dashboard": "playwright",
    "deploy/test_proxy.py": "playwright",
    "node/apps/alerts/notify/test_late_mail.py": "aiosmtpd",
    "node/apps/alerts/notify/test_real_receivers.py": "aiosmtpd",
    "node/apps/alerts/notify/test_refused_mail.py": "aiosmtpd",
    "node/apps/alerts/notify/test_services.py": "aiosmtpd",
    "node/test_authorities.py": "aiosmtpd",
}
"""Heavy tests that import a package which only `scripts/test --all` installs."""

isolate()
os.environ["PATH"] = os.pathsep.join([str(TOOLS / "bin"), os.environ["PATH"], "/usr/sbin", "/sbin"])
use_temporary_state_folder()
shared_folder()  # before xdist starts its processes, which inherit the folder

# Property tests use the same examples in every run, and no time limit can fail them on a busy machine.
# `scripts/test --random` selects the other profile, which uses new examples.
settings.register_profile("random", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("fixed", settings.get_profile("random"), derandomize=True, database=None)
settings.load_profile("fixed")

# Hypothesis also takes examples from constants in the loaded modules. We prevent that, because the examples
# of a test would then depend on the tests that ran before it.
providers._get_local_constants = lambda: providers._local_constants

# Collect garbage as seldom as a node does.
gc.set_threshold(*GC_THRESHOLDS)

# nohup and background shells make a process ignore these signals. Nodes would inherit that, and tests could
# not stop them.
signal.signal(signal.SIGHUP, signal.SIG_DFL)
signal.signal(signal.SIGINT, signal.default_int_handler)


def _path(test_id: str) -> str:
    """Return the path of a test's file inside this folder."""
    return test_id.partition("::")[0].removeprefix("tests/")


def _part(test_id: str) -> str:
    """Return a name that all tests share which must run in the same process."""
    path = _path(test_id)
    if path.startswith(("planted/", "sim/")) and path not in SHARED_RUNS:
        return test_id  # long files, whose tests share nothing
    return next((part for start, part in TOGETHER.items() if path.startswith(start)), path)


def _place(item: pytest.Item) -> int:
    path = _path(item.nodeid)
    places = (place for place, start in enumerate(LONGEST_FIRST) if path.startswith(start))
    return next(places, len(LONGEST_FIRST))


def pytest_configure(config: pytest.Config) -> None:
    """Without `-m`, select the quick tests, and also the heavy ones with a path, `-k` or `--lf`."""
    if config.option.markexpr:
        return
    if (
        config.args_source is pytest.Config.ArgsSource.ARGS
        or config.option.keyword
        or config.getoption("lf", False)
    ):
        config.option.markexpr = "not release"
    else:
        config.option.markexpr = "not heavy and not release"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out what cannot be imported with the packages of the quick tests, unless CI is to run it."""
    if IN_CI and not config.option.markexpr.startswith(("not heavy", "release")):
        return None
    package = HEAVY_IMPORTS.get(os.path.relpath(collection_path, Path(__file__).parent))
    return True if package and find_spec(package) is None else None


def _fail_if_skipped_in_ci(report: pytest.TestReport | pytest.CollectReport) -> None:
    if IN_CI and report.skipped and not hasattr(report, "wasxfail"):
        path, line, reason = report.longrepr
        report.outcome, report.longrepr = "failed", f"{path}:{line}: no test may skip in CI. {reason}"


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    _fail_if_skipped_in_ci(report := (yield))
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector):
    with _one_process_at_a_time(collector):
        _fail_if_skipped_in_ci(report := (yield))
    return report


@contextlib.contextmanager
def _one_process_at_a_time(collector: pytest.Collector) -> Generator[None]:
    """Let one process compile a file of tests, and the others load its bytecode.

    Every process collects every file, all at about the same time. Compiling is two thirds of that work.
    """
    if not isinstance(collector, pytest.Module) or sys.dont_write_bytecode:
        yield
        return
    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


@pytest.hookimpl(tryfirst=True)  # The marks must be there before `-m` selects by them.
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    _mark_later_cases_heavy(items)
    items.sort(key=_place)


def _mark_later_cases_heavy(items: list[pytest.Item]) -> None:
    """Leave one quick case of each parametrized test that is marked `heavy_after_first`."""
    seen = set()
    for item in items:
        if item.get_closest_marker("heavy_after_first") and not item.get_closest_marker("heavy"):
            test = item.nodeid.partition("[")[0]
            if test in seen:
                item.add_marker("heavy")
            seen.add(test)


def pytest_collection_finish() -> None:
    """Let the garbage collector ignore the modules and the tests themselves, because they stay to the end."""
    gc.freeze()


class Parts(LoadScopeScheduling):
    """Run all tests of a file, or of a folder that stays together, in one process."""

    def _split_scope(self, nodeid: str) -> str:
        return _part(nodeid)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> Parts:
    """Tell pytest-xdist which tests stay together."""
    config.option.loadscopereorder = False  # otherwise it starts with the file that has the most tests
    return Parts(config, log)


@pytest.fixture
def patient_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the clients in this process from taking a node on a busy machine for a frozen one."""
    monkeypatch.setattr("dayfly.client.http.health.PROBE_S", 30.0)


@pytest.fixture(scope="session")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Installed:
    """Provide an environment in which Dayfly is installed. All test processes use the same one."""
    folder = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        folder = folder.parent  # each process has its own folder in this one
    with (folder / "installing").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return install(folder)
