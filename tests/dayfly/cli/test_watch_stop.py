"""A stopped watch ends all programs of a command that still runs, and none of one that has finished."""

import os
import signal
from contextlib import suppress

import pytest
import trio

from dayfly.bridges import sink
from dayfly.client import ReceivedRecord
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND
from tests.processes import wait_until
from tests.programs import running

RECORD = ReceivedRecord("jobs/1", "x", "", 0, 1, "", 1)


class Worker:
    """A program that a shell starts. It holds a named pipe open, whose end thus shows that it has ended."""

    def __init__(self, folder):
        self._folder = folder
        os.mkfifo(folder / "pipe")
        self.pipe = os.open(folder / "pipe", os.O_RDONLY | os.O_NONBLOCK)

    def command(self, on_sigterm="-", then="; true"):
        work = f'trap "{on_sigterm}" TERM; echo $$ > "$0/pid"; sleep 300 & wait'
        return ["sh", "-c", f'sh -c \'{work}\' "$0" > "$0/pipe" {then}', str(self._folder)]

    def pid(self):
        file = self._folder / "pid"
        return int(file.read_text() or 0) if file.exists() else 0

    def has_ended(self):
        with suppress(BlockingIOError):
            return not os.read(self.pipe, 1)
        return False


@pytest.fixture
def worker(tmp_path):
    worker = Worker(tmp_path)
    yield worker
    if not worker.has_ended():
        os.killpg(os.getpgid(worker.pid()), signal.SIGKILL)
    os.close(worker.pipe)


async def cancel_when_running(worker, command):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sink.run_command, command, RECORD)
        await trio.to_thread.run_sync(wait_until, worker.pid, "the worker runs")
        nursery.cancel_scope.cancel()


async def test_the_programs_of_a_command_get_time_to_clean_up(worker, tmp_path):
    await cancel_when_running(
        worker, worker.command(on_sigterm="sleep 0.2; touch '\\''$0/clean'\\''; kill $!")
    )
    assert (tmp_path / "clean").exists()


async def test_a_program_that_ignores_sigterm_is_killed_although_its_shell_has_ended(worker, monkeypatch):
    monkeypatch.setattr(sink, "SINK_STOP_S", 0.1)
    await cancel_when_running(worker, worker.command(on_sigterm=""))
    wait_until(worker.has_ended, "the worker has ended", 20)


async def test_the_helper_of_a_command_that_has_finished_goes_on(worker):
    assert await sink.run_command(worker.command(then="&"), RECORD) is None
    wait_until(worker.pid, "the worker runs")
    assert not worker.has_ended()


@pytest.mark.heavy
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_to_the_watch_ends_the_work_of_its_command(worker, number):
    with lone_node() as node:
        node.post("x", "jobs/1")
        with running(
            *COMMAND, "watch", "--node", node.url, "--since", "all", "--", *worker.command()
        ) as watch:
            wait_until(worker.pid, "the worker runs")
            watch.process.send_signal(number)
            watch.process.wait(60)
            wait_until(worker.has_ended, "the worker has ended", 20)
