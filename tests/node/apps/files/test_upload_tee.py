"""The pace of a file that passes through, in virtual time."""

from itertools import pairwise

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.apps.files.targets.outgoing import BLOCK_BYTES, UploadBroken
from node.apps.files.targets.upload_tee import (
    OVERFLOW_BYTES_MAX,
    READ_AHEAD_BYTES,
    STALL_S,
    WINDOW_BYTES,
    UploadTee,
)
from node.delivery.failure import Failure
from node.settings.targets import BUCKET_PART_S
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


async def pass_beside_bucket(part_s, spooled=0):
    """Pass 32 MiB to a web server and a bucket. Return the bucket, and when the server got each block."""
    tee, data = UploadTee(None), noise(32 * MIB)
    tee.note_spooled(spooled)
    server, bucket = tee.join(), tee.join(is_bucket=True)
    server.offset = spooled

    async def take_parts():
        with bucket.scope:
            while True:
                await trio.sleep(part_s)
                in_memory = tee.size - max(bucket.offset, spooled)
                assert in_memory <= WINDOW_BYTES + OVERFLOW_BYTES_MAX + BLOCK_BYTES
                bucket.offset, bucket.moved_s = bucket.offset + 8 * MIB, trio.current_time()

    async def upload():
        await tee.write(data)
        tee.end()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(take_parts)
        nursery.start_soon(upload)
        blocks = await receive(tee, server, 0, spooled)
        nursery.cancel_scope.cancel()
    assert b"".join(block for _, block in blocks) == data
    return bucket, [at_s for at_s, _ in blocks]


@pytest.mark.parametrize(("spooled", "gap_s_max"), [(0, 2), (64 * MIB, STALL_S)])
async def test_a_slow_bucket_sets_the_pace_and_starves_nobody(autojump_clock, spooled, gap_s_max):
    bucket, times_s = await pass_beside_bucket(BUCKET_PART_S - 1, spooled)
    assert bucket.dropped is None
    assert times_s[-1] > 2 * BUCKET_PART_S
    assert max(after - before for before, after in pairwise(times_s)) < gap_s_max


async def test_the_memory_is_bounded_while_a_bucket_catches_up_for_an_hour(autojump_clock):
    bucket, times_s = await pass_beside_bucket(100, 36 * 8 * MIB)
    assert (bucket.dropped, times_s[-1] > 3600) == (None, True)


async def test_a_bucket_that_hangs_is_dropped_after_the_time_of_a_part(autojump_clock):
    bucket, times_s = await pass_beside_bucket(3600)
    assert "took nothing for 120 s" in str(bucket.dropped)
    assert BUCKET_PART_S <= times_s[-1] < BUCKET_PART_S + 2


def spooled(tmp_path, data):
    """Return a tee whose spool holds `data`, and a list that grows with each read of the spool."""
    (tmp_path / "spool").write_bytes(data)
    reads = []
    tee = UploadTee(lambda: reads.append(1) or tmp_path / "spool")
    tee.note_spooled(len(data))
    return tee, reads


async def test_a_target_gets_single_blocks_from_few_reads_of_the_spool(tmp_path, mock_clock):
    data = noise(2 * READ_AHEAD_BYTES + 5)
    tee, reads = spooled(tmp_path, data)
    reader = tee.join()
    for offset in [*range(0, len(data), BLOCK_BYTES), 7]:  # The last is a second attempt.
        block = await trio.to_thread.run_sync(tee.read_in_thread, reader, offset)
        assert block == data[offset : offset + BLOCK_BYTES]
    assert len(reads) == 4
    tee.abort()
    with pytest.raises(UploadBroken):
        await trio.to_thread.run_sync(tee.read_in_thread, reader, 7 + BLOCK_BYTES)


async def test_a_slow_target_that_has_read_ahead_is_not_dropped_when_the_spool_overflows(
    tmp_path, mock_clock
):
    tee, _ = spooled(tmp_path, noise(2 * READ_AHEAD_BYTES))
    slow, fast = tee.join(), tee.join()
    fast.offset = tee.spooled
    async with trio.open_nursery() as nursery:
        for number in range(8):
            await trio.to_thread.run_sync(tee.read_in_thread, slow, number * BLOCK_BYTES)
            if number == 2:
                nursery.start_soon(tee.write, bytes(WINDOW_BYTES))
            await wait_all_tasks_blocked()
            mock_clock.jump(STALL_S - 1)
            await wait_all_tasks_blocked()
            assert slow.dropped is None
        nursery.cancel_scope.cancel()


async def test_a_slow_target_gets_no_further_block_of_a_retracted_file(tmp_path, mock_clock):
    def retracted():
        raise Failure("retracted", final=True, status=410)

    tee, _ = spooled(tmp_path, noise(READ_AHEAD_BYTES))
    reader = tee.join()
    await trio.to_thread.run_sync(tee.read_in_thread, reader, 0)
    tee.path = retracted
    mock_clock.jump(2)
    with pytest.raises(Failure, match="retracted"):
        await trio.to_thread.run_sync(tee.read_in_thread, reader, BLOCK_BYTES)


async def test_nothing_is_read_ahead_for_a_slow_target(tmp_path, mock_clock):
    tee, _ = spooled(tmp_path, noise(READ_AHEAD_BYTES))
    reader = tee.join()
    mock_clock.jump(2)
    assert len(await tee.read(reader, 0)) == BLOCK_BYTES


async def test_a_target_that_has_long_hung_holds_nobody_up_when_the_spool_overflows(tmp_path, autojump_clock):
    tee, _ = spooled(tmp_path, noise(READ_AHEAD_BYTES))
    hung, fast = tee.join(), tee.join()
    fast.offset = tee.spooled
    await trio.sleep(STALL_S)
    await tee.write(bytes(2 * BLOCK_BYTES))
    assert (hung.dropped.status, trio.current_time()) == (504, STALL_S)
