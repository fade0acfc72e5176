"""The retries of watches and bridges."""

import pytest
import trio

from node.delivery.sink import Failure, Sink


@pytest.mark.parametrize(
    ("failure", "times"),
    [
        (Failure("no"), [0, 1, 3, 7]),
        (Failure("no", pause_s=9), [0, 9, 18, 27]),
        (Failure("no", final=True), [0]),
    ],
)
async def test_a_sink_pauses_between_attempts_and_then_skips(failure, times, autojump_clock):
    async def send(item):
        return failure

    told = []
    assert await Sink(send).deliver("x", lambda _, skip: told.append((trio.current_time(), skip)))
    assert told == [(time, time == times[-1]) for time in times]
