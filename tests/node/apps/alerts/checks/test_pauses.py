"""Which names a pause holds for, and which pauses a resume ends."""

import pytest

from cluster.registry.table import RegistryTable
from node.apps.alerts.checks.pauses import Pauses, covers

NOW_MS = 1_000_000

CASES = [
    ("backup", "backup", True),
    ("backup", "backup2", False),
    ("backup", "backup/db", False),
    ("backup", "back", False),
    ("backup/", "backup/db", True),
    ("backup/", "backup/db/eu", True),
    ("backup/", "backup/", True),
    ("backup/", "backup", False),
    ("backup/", "backup2/db", False),
    ("backup/", "old/backup/db", False),
]


def paused(name):
    table = RegistryTable()
    pauses = Pauses(table)
    for entry in pauses.to_pause(name, NOW_MS + 60_000, NOW_MS):
        table.merge(entry, bounded=False)
    return pauses


@pytest.mark.parametrize(("given", "name", "is_covered"), CASES)
def test_only_a_name_that_ends_with_a_slash_is_a_prefix(given, name, is_covered):
    assert covers(given, name) == is_covered
    assert bool(paused(given).until(name, NOW_MS)) == is_covered
    assert bool(paused(name).to_resume(given, NOW_MS)) == is_covered
