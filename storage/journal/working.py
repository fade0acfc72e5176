"""Report progress while SQLite goes through the whole journal in one statement.

That can take minutes on a slow card. SQLite's progress handler is not enough, because up to version 3.40 it
is not called while `PRAGMA quick_check` reads the pages. So processor time stands for progress: a statement
that waits for a hung disk uses none.
"""

import threading
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager

LOOK_EVERY_S = 5.0

# Processor time between two looks. Less than this may be the error of measurement.
_WORK_S_MIN = 0.001


@contextmanager
def reporting_work(on_work: Callable[[], None]) -> Generator[None]:
    """Call `on_work` in another thread now and then, as long as the process uses processor time.

    The block must be sure to end, because an endless loop would count as work.
    """
    ended = threading.Event()

    def watch() -> None:
        used_s = time.process_time() - time.thread_time()
        while not ended.wait(LOOK_EVERY_S):
            before_s, used_s = used_s, time.process_time() - time.thread_time()
            if used_s - before_s > _WORK_S_MIN:
                on_work()

    watcher = threading.Thread(target=watch, name="journal progress", daemon=True)
    watcher.start()
    try:
        yield
    finally:
        ended.set()
        watcher.join()
