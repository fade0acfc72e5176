"""The pace of a file that passes through, in virtual time."""

from itertools import pairwise

import trio

from node.files.targets.outgoing import BLOCK_BYTES
from node.files.targets.passage import STALL_S, WINDOW_BYTES, Passage
from tests.files import MIB, noise


async def receive(passage, reader, pause_s, offset=0):
    """Return the blocks with their times of arrival."""
    blocks = []
    while block := await passage.read(reader, offset):
        blocks.append((trio.current_time(), block))
        offset += len(block)
        await trio.sleep(pause_s)
    passage.leave(reader)
    return blocks


async def test_a_slow_target_sets_the_pace_and_is_not_dropped(autojump_clock):
    passage, data, received = Passage(None), noise(2 * WINDOW_BYTES), []
    pause_s = STALL_S - 1

    async def target(reader, pause_s):
        received.append(b"".join(block for _, block in await receive(passage, reader, pause_s)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(target, passage.join(), 0)
        nursery.start_soon(target, slow := passage.join(), pause_s)
        await passage.write(data)
        assert WINDOW_BYTES <= len(data) - slow.offset <= WINDOW_BYTES + BLOCK_BYTES
        assert trio.current_time() > 10 * STALL_S
        passage.end()
    assert received == [data, data]


async def test_a_fast_target_gets_bytes_while_a_slow_one_reads_a_large_spool(autojump_clock):
    passage = Passage(None)
    passage.note_spooled(1024 * MIB)
    fast, slow = passage.join(), passage.join()
    fast.offset = passage.spooled

    async def catch_up():  # at 1 MiB/s
        while slow.offset < passage.spooled:
            await trio.sleep(4)
            slow.offset, slow.moved_s = slow.offset + 4 * MIB, trio.current_time()

    async def upload():
        await passage.write(bytes(WINDOW_BYTES))
        passage.end()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(catch_up)
        nursery.start_soon(upload)
        blocks = await receive(passage, fast, 0, fast.offset)
    # A node gives up on an upload that brings less than 64 KiB in 30 s.
    assert max(after[0] - before[0] for before, after in pairwise(blocks)) < 30
    assert min(len(block) for _, block in blocks) >= 64 * 1024
    assert slow.dropped is None
