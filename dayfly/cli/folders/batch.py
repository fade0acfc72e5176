"""Work on many files at once, behind one progress bar."""

import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Literal

from dayfly.client import FileProgress
from dayfly.client.transfer import OnFileProgress

# A node takes nine uploads at once from one address. Several hide round trips and share the disk's syncs.
WORKERS = 4

_DRAW_S = 0.1


class FileWorkers:
    """Runs work on files in threads. `sizes` has their bytes by name, and `draw` gets the total progress."""

    def __init__(
        self,
        step: Literal["read", "upload", "download"],
        sizes: Mapping[str, int],
        draw: OnFileProgress | None,
    ) -> None:
        self._step = step
        self._sizes = sizes
        self._draw = draw
        self._total = sum(sizes.values())
        self._finished = 0
        self._running: dict[str, int] = {}

    def run[T](
        self, work: Callable[[str, OnFileProgress], T], workers: int = WORKERS
    ) -> Iterator[tuple[str, T | Exception]]:
        """Yield each name with its result or error. No more work begins once the iterator is closed."""
        waiting = deque(self._sizes)
        results = SimpleQueue[tuple[str, T | Exception]]()

        def serve() -> None:
            with suppress(IndexError):
                while True:
                    name = waiting.popleft()
                    results.put((name, self._attempt(work, name)))

        for _ in range(min(workers, len(waiting))):
            threading.Thread(target=serve, daemon=True).start()  # Ctrl-C must not wait for a silent node
        try:
            for _ in self._sizes:
                name, result = self._next(results)
                self._running.pop(name, None)
                self._finished += self._sizes[name]
                self._show()
                yield name, result
        finally:
            waiting.clear()

    def _attempt[T](self, work: Callable[[str, OnFileProgress], T], name: str) -> T | Exception:
        def move(progress: FileProgress) -> None:
            if progress.step == self._step:
                self._running[name] = min(progress.done, self._sizes[name])

        try:
            return work(name, move)
        except Exception as error:
            return error

    def _next[T](self, results: SimpleQueue[T]) -> T:
        while True:
            try:
                return results.get(timeout=_DRAW_S)
            except Empty:
                self._show()

    def _show(self) -> None:
        if self._draw is not None:
            done = self._finished + sum(self._running.copy().values())
            self._draw(FileProgress(self._step, done, self._total))


def count_files(count: int) -> str:
    return "1 file" if count == 1 else f"{count:,} files"
