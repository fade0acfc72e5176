"""Nothing public of a release is gone. To pass, bring it back: no line ever leaves the listing."""

from pathlib import Path

import pytest

from tests.processes import ROOT
from tests.releases.surface import LISTING, surface

KINDS = {"name", "argument", "command", "flag", "setting", "route", "field", "code", "metric"}


@pytest.mark.heavy
def test_nothing_public_of_a_release_is_gone():
    promised = set(LISTING.read_text().splitlines())
    assert {line.split()[0] for line in promised} == KINDS
    gone = sorted(promised - surface(ROOT))
    assert not gone, "programs can rely on these, and they are gone:\n" + "\n".join(gone)


def test_every_import_that_a_release_has_shown_still_works():
    gone = []
    for line in Path(__file__).with_name("imports.txt").read_text().splitlines():
        try:
            exec(line, {})  # noqa: S102 - our own file
        except ImportError:
            gone.append(line)
    assert gone == []
