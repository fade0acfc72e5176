"""The quick tests start in a fresh clone. CI would not notice otherwise, because it installs all packages."""

import re
import subprocess
import sys
from importlib.metadata import packages_distributions

import pytest

from tests.processes import ROOT

COLLECT = """
import sys, pytest
from importlib.machinery import PathFinder

class Without(PathFinder):
    @classmethod
    def find_spec(cls, name, *more):
        return None if name in sys.argv[1:] else super().find_spec(name, *more)

sys.meta_path[sys.meta_path.index(PathFinder)] = Without
sys.exit(pytest.main(["--collect-only", "-qq", "-m", "not heavy and not release"]))
"""
"""Collects the quick tests as if the modules in its arguments were not installed."""


def locked(name):
    return set(re.findall(r"^([\w-]+)==", (ROOT / name).read_text(), re.MULTILINE))


@pytest.mark.heavy
def test_the_quick_tests_are_collected_without_the_packages_of_the_heavy_ones():
    heavy = locked("requirements-heavy.lock") - locked("requirements-dev.lock")
    modules = [
        module
        for module, (package, *_) in packages_distributions().items()
        if package.lower().replace("_", "-") in heavy
    ]
    assert "playwright" in modules
    done = subprocess.run([sys.executable, "-c", COLLECT, *modules], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, f"add the file to HEAVY_IMPORTS in conftest.py\n{done.stdout[-3000:]}"
