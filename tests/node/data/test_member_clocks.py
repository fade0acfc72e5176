"""Two members with data directories and injected wall clocks: who goes on, and what stays on the disk."""

from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
import trio

from api.apps.status.board import Board
from node.data.open_journal import open_journal
from node.node import Node
from tests.cluster.peer import config
from tests.node.data.clocks import HOUR_MS, YEARS_MS, Clock, accepts, new_key, until
from tests.processes import free_port

DAY_MS = 24 * HOUR_MS
SAMPLE = Path(__file__).parents[2] / "releases" / "data" / "clock-v1.txt"


@pytest.fixture(autouse=True)
def patient_stop(monkeypatch):
    """A busy disk can take longer than a stopping node waits for its last write."""
    monkeypatch.setattr("cluster.tables.service.LAST_SAVE_S", 60.0)


class House:
    def __init__(self, folder, key, record_memory="64MiB"):
        self._record_memory = record_memory
        self.folder, self._key = folder, key
        self._ports = {"nas": free_port(), "pi": free_port()}

    @asynccontextmanager
    async def node(self, name, offset_ms=0):
        (other,) = (port for each, port in self._ports.items() if each != name)
        settings = {"name": name, "data_dir": str(self.folder / name), "encoders": "0", "down_after": "10s"}
        settings |= {"peer": f"127.0.0.1:{self._ports[name]}", "join": f"127.0.0.1:{other}"}
        settings["record_memory"] = self._record_memory
        if self._key:
            settings["key"] = self._key.line
        given, clock = config(*settings.items()), Clock(offset_ms)
        with closing(await open_journal(given, self.folder / name, clock().wall_ms)) as store:
            node = Node(given, clock, store)
            node.clock = clock
            async with trio.open_nursery() as nursery:
                await nursery.start(node.run)
                yield node
                node.close()

    async def meet(self):
        async with self.node("nas") as nas, self.node("pi") as pi:
            await until(lambda: all(any(node.cluster.registry.machines.addresses()) for node in (nas, pi)))


def disputes(node):
    return node.cluster.clock_disputes.disputing_members(node.now())


async def until_disputed(*nodes):
    await until(lambda: all(any(each.ahead_ms for each in disputes(node)) for node in nodes))


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("nas_ms", "pi_ms", "keyed", "winner"),
    [
        (0, -HOUR_MS, True, "nas"),
        (-HOUR_MS, 0, True, "pi"),
        (2 * DAY_MS, 0, False, "nas"),
        (YEARS_MS, 0, False, "pi"),
        (2 * DAY_MS, -2 * DAY_MS, True, "nas"),
        (YEARS_MS, -2 * DAY_MS, True, "pi"),
    ],
)
async def test_of_two_members_that_have_just_started_one_goes_on(tmp_path, nas_ms, pi_ms, keyed, winner):
    house = House(tmp_path, new_key() if keyed else None)
    await house.meet()
    async with house.node("pi", pi_ms) as pi, house.node("nas", nas_ms) as nas:
        await until_disputed(nas, pi)
        assert [node.name for node in (nas, pi) if accepts(node)] == [winner]
        assert nas.clock_watch.is_in_doubt()
        assert pi.clock_watch.is_in_doubt()
        nas.clock.offset_ms = pi.clock.offset_ms = 0
        if not keyed:  # OpenSSL reads the real clock, so it refuses the certificates until they are renewed.
            await until(lambda: not nas.clock_watch.is_in_doubt() and not pi.clock_watch.is_in_doubt())


async def test_a_member_that_starts_ahead_beside_a_running_one_refuses_and_both_say_so(tmp_path):
    house = House(tmp_path, None)
    async with house.node("nas") as nas:
        async with house.node("pi") as pi:
            await until(lambda: all(any(node.cluster.registry.machines.addresses()) for node in (nas, pi)))
        async with house.node("pi", 2 * DAY_MS) as pi:
            await until_disputed(nas, pi)
            assert accepts(nas)
            assert not accepts(pi)
            assert "the clock of pi is 2 days ahead of this node's" in str(Board(nas)._gather())
            assert "the clock of nas is 2 days behind this node's" in str(Board(pi)._gather())


@pytest.mark.heavy
async def test_a_second_restart_does_not_make_a_clock_credible_that_is_years_ahead(tmp_path):
    house = House(tmp_path, None)
    await house.meet()
    (tmp_path / "nas" / "clock.json").unlink()  # as after an upgrade
    async with house.node("nas", YEARS_MS):
        await until((tmp_path / "nas" / "clock.json").exists)
    async with house.node("nas", YEARS_MS) as nas, house.node("pi") as pi:
        await until_disputed(nas, pi)
        assert accepts(pi)
        assert not accepts(nas)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("memory", ["64MiB", "0"])
@pytest.mark.parametrize("stamped_ahead_ms", [0, HOUR_MS])
async def test_records_that_only_the_journal_has_return_when_the_clock_is_set_back(
    tmp_path, stamped_ahead_ms, memory
):
    house = House(tmp_path, None, memory)
    async with house.node("nas", stamped_ahead_ms) as nas:
        record = nas.submit("kept", "x", None).record
    async with house.node("nas", YEARS_MS) as nas:
        assert len(nas) == 0
        nas.clock.offset_ms = 0
        nas.clock_watch.check()
        await until(lambda: nas.get("kept") == record)


async def test_the_first_format_of_the_saved_time_opens(tmp_path):
    (tmp_path / "nas").mkdir()
    (tmp_path / "nas" / "clock.json").write_bytes(SAMPLE.read_bytes())
    async with House(tmp_path, None).node("nas") as nas:
        assert nas.cluster.clock_disputes.saved_ms == 1_790_000_000_000
