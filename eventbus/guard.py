"""Keep a bug in one part of a node from ending the other parts, and remember it.

A part that has failed may have missed an event, and only a restart of the node rebuilds its state from the
store. So a failure is never forgotten, even if the part's task runs again.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager

import trio

from eventbus.log import Logger

# The pause before a failed task runs again. It doubles with each failure of that task.
RESTART_FIRST_S = 1.0
RESTART_LONGEST_S = 60.0


_log = Logger("dayfly.node")


class Guard:
    """Catches, logs and counts exceptions. A part is named by one word for users, such as `videos`.

    Attributes:
        failures: how many exceptions each part has raised.
    """

    def __init__(self) -> None:
        self.failures = Counter[str]()

    def note_failure(self, part: str, error: Exception) -> None:
        self.failures[part] += 1
        _log.error("a part of the node has failed", part=part, exc_info=error)

    @contextmanager
    def catching(self, part: str) -> Generator[None]:
        """Note an exception of the block, and go on after the block."""
        try:
            yield
        except Exception as error:
            self.note_failure(part, error)

    async def restarting[Result](self, part: str, task: Callable[[], Awaitable[Result]]) -> Result:
        """Run a task, and run it again after each exception. Return its result."""
        pause_s = RESTART_FIRST_S
        while True:
            try:
                return await task()
            except Exception as error:
                self.note_failure(part, error)
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, RESTART_LONGEST_S)
