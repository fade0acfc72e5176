"""Saving after a change, with retries."""

import trio

from cluster.saving import Saver


async def test_a_failed_write_is_repeated_without_a_change_and_each_reason_told_once():
    reasons, told, saved = ["full", "full", "read-only"], [], trio.Event()
    saver = Saver(told.append)

    def write():
        if reasons:
            raise OSError(reasons.pop(0))

    async def save():
        if await saver.write(write):
            saved.set()

    saver.changed.notify()
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: saver.run(save, retry_s=0.001))
            await saved.wait()
            nursery.cancel_scope.cancel()
    assert (told, saver.error) == (["full", "read-only"], "")
