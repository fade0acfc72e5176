"""The registry still has a machine's address after another machine has taken it."""

import pytest

from cluster.protocol import engine_io as io
from cluster.protocol.messages import REGISTRY_FEATURE
from cluster.registry.machines import MemberValue
from dayfly.running.members import Members
from node.schema.admin import RekeyRequest
from tests.cluster.peer import until
from tests.node.apps.alerts.members.machines import listed, start  # noqa: F401 - a fixture


def enrol(node, id, name, address=""):
    entry = node.cluster.registry.table.edit(f"member/{id}", MemberValue(name, "f" * 32, 0, address), 0)
    node.cluster.feed(io.ChangeTable(REGISTRY_FEATURE, [entry]))


async def test_a_rekey_does_not_remove_the_machine_that_has_the_address_now(start):  # noqa: F811
    async with start("a") as a, start("new", a):
        await until(lambda: a.cluster.registry.machines.has_others, "it enrols")
        enrol(a, "0" * 16, "old", a.cluster.status().peers[0].address)
        view = await Members(a).rekey(RekeyRequest(remove=["old"]))
        # A handshake that crosses the change of key is refused, and then listed by its bare address.
        machines = [name for name in listed(a) if name != "127.0.0.1"]
        assert (view.staying, len(view.lines), machines) == (["new"], 1, ["new"])


@pytest.mark.parametrize("id", ["", "0" * 505], ids=["empty", "too long for the key of an absence"])
async def test_an_entry_with_an_unusable_id_is_no_member(start, id):  # noqa: F811
    async with start("a") as a:
        enrol(a, id, "b")
        assert listed(a) == []
