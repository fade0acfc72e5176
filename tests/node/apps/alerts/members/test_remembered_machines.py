"""A member that is off counts over restarts, key changes and time, until it is forgotten."""

import contextlib

import pytest

from cluster.tokens.entry import Entry, key_of
from dayfly.running.members import Members
from node.schema.admin import RekeyRequest
from storage.data_dir import replace_file
from tests.cluster.peer import until
from tests.node.apps.alerts.members.machines import NEW, OLD, listed, start  # noqa: F401 - a fixture

# ruff: noqa: F811


async def meet(start, *names):
    """Let `a` meet these machines, and stop all."""
    async with start("a") as a, contextlib.AsyncExitStack() as others:
        for name in names:
            await others.enter_async_context(start(name, a))
        machines = a.cluster.registry.machines
        await until(lambda: sum(bool(m.value.address) for m in machines.others()) == len(names), "all enrol")


@pytest.mark.heavy
async def test_a_machine_that_is_off_counts_after_a_month_a_rotation_and_a_rekey(start):
    await meet(start, "b", "c")
    async with start("a", days=30) as a:
        told = await a.tokens.add(Entry(key_of("t"), "t"))
        assert told.unconfirmed == ("b", "c")
        for keys in ((NEW, OLD), (NEW,)):
            replace_file(a.config.key_file, "\n".join(key.line for key in keys).encode())
            a.rekey()
    async with start("a", days=30) as a:
        assert (await Members(a).rekey(RekeyRequest(remove=["b"]))).staying == ["c"]
    async with start("a", days=30) as a:
        assert listed(a) == ["c"]


async def test_a_lone_node_forgets_its_only_peer_for_good(start):
    await meet(start, "b")
    async with start("a") as a:
        assert listed(a) == ["b"]
        a.cluster.forget_departed("b")
    async with start("a") as a:
        assert (listed(a), a.cluster.isolated) == ([], False)


async def test_a_member_counts_when_the_roster_has_dropped_it(start, monkeypatch):
    monkeypatch.setattr("cluster.membership.roster.MEMBER_FORGET_S", 0)
    async with start("a") as a:
        async with start("b", a):
            await until(lambda: a.cluster.registry.machines.has_others, "b enrols")
        await until(lambda: not (a.cluster.links or a.cluster.engine.roster.departed), "a day has passed")
        assert (await a.tokens.add(Entry(key_of("t"), "t"))).unconfirmed == ("b",)
