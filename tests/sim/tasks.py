"""Run the product's coroutines in simulated time, without trio.

Such a coroutine awaits only what its host has given it, and each of those waits ends in `suspend`.
Its exceptions reach the simulation, and its log is dropped.
"""

import types
from contextvars import Context
from functools import partial
from math import inf

from structlog.testing import ReturnLogger

from eventbus.log import node_logger


def start_task(function, *arguments):
    """Run an async function until it first waits."""
    send = function(*arguments).send
    context = Context()
    context.run(node_logger.set, ReturnLogger())

    def resume(result=None):
        try:
            arrange = context.run(send, result)
        except StopIteration:
            return
        arrange(resume)

    resume()


@types.coroutine
def suspend(arrange):
    """Call `arrange(resume)`, wait until somebody calls `resume(result)`, and return the result."""
    return (yield arrange)


class SimulatedTimer:
    """A `Timer` that fires `late_s` late. No real timer is finer than the wall clock's millisecond."""

    def __init__(self, host, late_s=0.001):
        self._host, self._world = host, host.world
        self._late_s = late_s
        self._due_s = inf
        self._resume = None

    def wake(self):
        self._set(0.0)

    def sleep(self, seconds):
        self._set(seconds)
        return suspend(self._park)

    def _park(self, resume):
        self._resume = resume

    def _set(self, seconds):
        due_s = self._world.now_s + seconds + self._late_s
        if due_s < self._due_s:
            self._due_s = due_s
            self._world.at(due_s, partial(self._host.do, partial(self._fire, due_s)))

    def _fire(self, due_s):
        if due_s == self._due_s:
            self._due_s = inf
            self._resume()
