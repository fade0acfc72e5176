"""The values that a machine with a new disk stores stay readable."""

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.machines import MemberValue, Replacement
from cluster.registry.table import read_value
from tests.releases.write_data import DATA


def test_the_first_format_of_a_replacement_is_read():
    member, replaced = (DATA / "replacement-v1.jsonl").read_bytes().splitlines()
    assert read_value(RegistryEntry("member/a", 1, member), MemberValue).enrolled == 1
    replacement = read_value(RegistryEntry("replaced/a", 1, replaced), Replacement)
    assert replacement == Replacement("cellar", ("c" * 16,), 3)
