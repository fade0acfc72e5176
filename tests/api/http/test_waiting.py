"""Tasks that wait for room get it in the order in which they came."""

import trio
from trio.testing import wait_all_tasks_blocked

from api.http.slots import BodySlots
from api.http.waiting import WaitingRoom


async def test_neither_a_newcomer_nor_a_vain_wakeup_changes_the_order():
    room, free, served = WaitingRoom(), [], []

    async def take(name):
        await room.wait("a", lambda: None if free else "a")
        served.append((name, free.pop()))

    async with trio.open_nursery() as nursery:
        for name in ("first", "second"):
            nursery.start_soon(take, name)
            await wait_all_tasks_blocked()
        room.released("a")
        await wait_all_tasks_blocked()
        free.append(1)
        nursery.start_soon(take, "third")
        await wait_all_tasks_blocked()
        room.released("a")
        await wait_all_tasks_blocked()
        free += [3, 2]
        room.retry()
    assert served == [("first", 1), ("second", 2), ("third", 3)]


async def test_an_address_may_send_one_large_body_whatever_others_announce(autojump_clock):
    slots = BodySlots("bytes", 10, 10)
    with slots.one("192.0.2.1", size=10):
        await slots.wait("192.0.2.2", 20, 5)
        assert trio.current_time() == 0
        with slots.one("192.0.2.2", size=5):
            await slots.wait("192.0.2.2", 20, 1)
    assert trio.current_time() == 20
