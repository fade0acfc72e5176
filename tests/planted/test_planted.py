"""Test the tests: each planted bug must make its catcher fail, and the catcher must pass without it."""

import re
from pathlib import Path

import pytest

from tests.planted.bug import Bug, Catcher
from tests.planted.bugs import BUGS

CATCHERS = {bug.catcher.name: bug.catcher for bug in BUGS}


def test_no_bug_names_anything_private():
    for path in Path(__file__).parent.glob("of_*.py"):
        assert re.findall(r"""[."]_[a-zA-Z]\w*""", path.read_text()) == [], path.name


@pytest.mark.heavy
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
@pytest.mark.part_fails
def test_a_planted_bug_is_caught(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        # Do not let pytest explain this expected failure. With -v it would compare two long lists for
        # minutes.
        patch.setattr("_pytest.assertion.util._reprcompare", None)
        bug.plant(patch)
        with pytest.raises((AssertionError, pytest.fail.Exception), match=bug.says):
            bug.catcher.run()


@pytest.mark.heavy
@pytest.mark.parametrize("catcher", CATCHERS.values(), ids=CATCHERS.keys())
def test_what_catches_a_bug_is_content_without_it(catcher: Catcher) -> None:
    catcher.run()
