"""Nothing public of a release is gone. To pass, bring it back: the listings are never edited."""

from pathlib import Path

import pytest

from tests.processes import ROOT
from tests.releases.surface import surface

KINDS = {"name", "argument", "command", "flag", "setting", "route", "field", "code", "metric"}


@pytest.mark.heavy
def test_nothing_public_of_a_release_is_gone():
    listings = {path.stem: path.read_text().splitlines() for path in Path(__file__).parent.glob("surfaces/*")}
    assert {line.split()[0] for lines in listings.values() for line in lines} == KINDS
    today = surface(ROOT)
    gone = [f"{name}: {line}" for name, lines in listings.items() for line in lines if line not in today]
    assert not gone, "programs can rely on these, and they are gone:\n" + "\n".join(gone)


def test_every_import_that_a_release_has_shown_still_works():
    gone = []
    for line in Path(__file__).with_name("imports.txt").read_text().splitlines():
        try:
            exec(line, {})  # noqa: S102 - our own file
        except ImportError:
            gone.append(line)
    assert gone == []
