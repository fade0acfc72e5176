"""The pace of a file that passes through, in virtual time."""

from itertools import pairwise

import trio

from node.apps.files.targets.outgoing import BLOCK_BYTES
from node.apps.files.targets.upload_tee import STALL_S, WINDOW_BYTES, UploadTee
from tests.files import MIB, noise


async def receive(tee, reader, pause_s, offset=0):
    """Return the blocks with their times of arrival."""
    blocks = []
    while block := await tee.read(reader, offset):
        blocks.append((trio.current_time(), block))
        offset += len(block)
        await trio.sleep(pause_s)
    tee.leave(reader)
    return blocks


async def test_a_slow_target_sets_the_pace_and_is_not_dropped(autojump_clock):
    tee, data, received = UploadTee(None), noise(2 * WINDOW_BYTES), []
    pause_s = STALL_S - 1

    async def target(reader, pause_s):
        received.append(b"".join(block for _, block in await receive(tee, reader, pause_s)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(target, tee.join(), 0)
        nursery.start_soon(target, slow := tee.join(), pause_s)
        await tee.write(data)
        assert WINDOW_BYTES <= len(data) - slow.offset <= WINDOW_BYTES + BLOCK_BYTES
        assert trio.current_time() > 10 * STALL_S
        tee.end()
    assert received == [data, data]


async def test_a_fast_target_gets_bytes_while_a_slow_one_reads_a_large_spool(autojump_clock):
    tee = UploadTee(None)
    tee.note_spooled(1024 * MIB)
    fast, slow = tee.join(), tee.join()
    fast.offset = tee.spooled

    async def catch_up():  # at 1 MiB/s
        while slow.offset < tee.spooled:
            await trio.sleep(4)
            slow.offset, slow.moved_s = slow.offset + 4 * MIB, trio.current_time()

    async def upload():
        await tee.write(bytes(WINDOW_BYTES))
        tee.end()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(catch_up)
        nursery.start_soon(upload)
        blocks = await receive(tee, fast, 0, fast.offset)
    # A node gives up on an upload that brings less than 64 KiB in 30 s.
    assert max(after[0] - before[0] for before, after in pairwise(blocks)) < 30
    assert min(len(block) for _, block in blocks) >= 64 * 1024
    assert slow.dropped is None
