"""In CI every kind of skip is a failure (tests/conftest.py)."""

import os
import subprocess
import sys

import pytest

from tests.processes import ROOT

TESTS = """
import pytest
from tests.foreign import need

@pytest.fixture
def skipping(): pytest.skip("fixture")
def test_fixture(skipping): pass
@pytest.mark.skipif(True, reason="mark")
def test_mark(): pass
def test_tool(): need("no-such-program")
def test_fine(): pass
"""


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("ci", "code", "summary"), [("true", 1, "1 failed, 1 passed, 3 errors"), ("", 0, "1 passed, 4 skipped")]
)
def test_a_skip_fails_only_in_ci(tmp_path, ci, code, summary):
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('no_such_module')\n")
    (tmp_path / "conftest.py").write_text(
        "from tests.conftest import pytest_make_collect_report, pytest_runtest_makereport\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "--continue-on-collection-errors"],
        cwd=tmp_path,
        env=os.environ | {"CI": ci, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == code, done.stdout + done.stderr
    assert summary in done.stdout, done.stdout + done.stderr
