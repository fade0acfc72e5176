"""The check of the dashboard's JavaScript finds planted errors."""

import shutil

import pytest

from scripts.check_javascript import STATIC, TOOLS, UNCHECKED, check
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
        ("theme.js", "export const rewritten = true;", "theme.js is new, rewritten or gone"),
    ],
)
def test_new_and_rewritten_modules_are_checked(tmp_path, capfd, name, code, fault):
    need(TOOLS / "oxlint", TOOLS / "tsc")
    for folder in ("api/dashboard", ".ci"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    (tmp_path / UNCHECKED).write_text((ROOT / UNCHECKED).read_text() + "theme.js\n")
    (tmp_path / STATIC / "sub").mkdir()
    (tmp_path / STATIC / name).write_text(code)
    passed, output = check(tmp_path), capfd.readouterr().out
    assert passed == (fault is None), output
    assert (fault or "checked") in output
