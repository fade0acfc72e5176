"""Progress bars of a transfer: one for the upload or download, and one for each node."""

import time
from collections import deque
from collections.abc import Generator
from contextlib import contextmanager

from rich.console import Console
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Column, Table
from rich.text import Text

from dayfly.cli.table import byte_size
from dayfly.client import CopyView, FileProgress
from dayfly.client.transfer import OnFileProgress
from node.inputs.duration import time_span
from node.inputs.names import plain

_DRAW_S = 0.1
_STATES = {
    "complete": ("complete", "green"),
    "no-room": ("has no room", "red"),
    "off": ("keeps no files", "dim"),
    "on-demand": ("fetches it on demand", "dim"),
}


@contextmanager
def progress_bars(name: str) -> Generator[OnFileProgress]:
    """Draw on stderr, and yield the callback that updates the bars."""
    bars = _Bars(name, Live(console=Console(stderr=True), auto_refresh=False, redirect_stdout=False))
    try:
        yield bars.move
    finally:
        bars.stop()


class _Bars:
    def __init__(self, name: str, live: Live) -> None:
        self._name = name
        self._live = live
        self._latest: FileProgress | None = None
        self._drawn = deque[tuple[float, int]](maxlen=30)  # (time, bytes), for the recent rate

    def move(self, progress: FileProgress) -> None:
        before, self._latest, now_s = self._latest, progress, time.monotonic()
        if before is None or before.step != progress.step or before.done > progress.done:
            self._drawn.clear()
        if not self._drawn or now_s - self._drawn[-1][0] >= _DRAW_S:
            self._drawn.append((now_s, progress.done))
            self._live.start()
            self._live.update(self._table(progress), refresh=True)

    def stop(self) -> None:
        if self._latest is not None:
            self._live.update(self._table(self._latest))
            self._live.transient = self._latest.step == "read"  # nothing was sent, and an error follows
        self._live.stop()

    def _table(self, progress: FileProgress) -> Table:
        width, height = self._live.console.size
        width = min(width, 100)
        table = Table.grid(
            Column(width=width // 4, no_wrap=True),
            Column(ratio=1),
            Column(width=4, justify="right"),
            Column(width=min(22, width // 3), no_wrap=True),
            padding=(0, 2),
        )
        table.width = width
        name = Text(plain(self._name), "bold")
        table.add_row(name, *_bar(progress.done, progress.size), Text(self._words(progress)))
        if progress.file is not None:
            nodes = progress.file.nodes
            rows_max = max(height - 4, 1)
            if len(nodes) > rows_max:
                nodes = sorted(nodes, key=lambda node: node.chunks)
            for node in sorted(nodes[:rows_max], key=lambda node: node.name):
                name = Text(f"  {plain(node.name)}")
                table.add_row(name, *_bar(node.chunks, progress.file.chunks), _state(node))
            if len(nodes) > rows_max:
                table.add_row(f"  and {len(nodes) - rows_max} more")
        return table

    def _words(self, progress: FileProgress) -> str:
        if progress.step == "read" or progress.size is None:
            return f"reading {byte_size(progress.done)}"
        if progress.done == progress.size:
            return "downloaded" if progress.step == "download" else "uploaded"
        first_s, first = self._drawn[0]
        last_s, last = self._drawn[-1]
        if last == first:
            return f"{progress.step}ing"
        rate = (last - first) / (last_s - first_s)
        return f"{byte_size(rate)}/s, {time_span(round((progress.size - last) / rate * 1000))} left"


def _bar(done: int, total: int | None) -> tuple[ProgressBar, str]:
    share = "" if total is None else f"{done * 100 // total if total else 100}%"
    return ProgressBar(total, done, complete_style="cyan", finished_style="green", pulse_style="cyan"), share


def _state(node: CopyView) -> Text:
    if node.blocked_by:
        return Text(f"blocked by {plain(node.blocked_by)}", "red")
    if node.rate:
        return Text(f"{byte_size(node.rate)}/s")
    return Text(*_STATES.get(node.state, (plain(node.state), "dim")))
