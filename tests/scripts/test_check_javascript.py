"""The check of the dashboard's JavaScript finds planted errors."""

import shutil

import pytest

from scripts.check_javascript import STATIC, TOOLS, check
from tests.foreign import need
from tests.processes import ROOT

pytestmark = pytest.mark.heavy  # only .ci/install installs the tools


@pytest.mark.parametrize(
    ("name", "code", "fault"),
    [
        ("new.js", 'export { Feed } from "./feed.js";', None),
        ("new.js", 'export { Fead } from "./feed.js";', "TS2305"),
        ("sub/new.mjs", "export const title = document.titel;", "TS2551"),
        ("new.js", "export const same = (a, b) => a == b;", "eqeqeq"),
        ("theme.js", "export const  spaced = true;", "Code style issues"),
    ],
)
def test_every_module_is_checked(tmp_path, capfd, name, code, fault):
    need(TOOLS / "prettier", TOOLS / "oxlint", TOOLS / "tsc")
    shutil.copytree(ROOT / "api/apps/dashboard", tmp_path / "api/apps/dashboard")
    (tmp_path / STATIC / "sub").mkdir()
    (tmp_path / STATIC / name).write_text(code + "\n")
    passed = check(tmp_path)
    output = "".join(capfd.readouterr())
    assert passed == (fault is None), output
    assert (fault or "checked") in output
