"""The main loop of `dayfly demo`."""

import os
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial

import trio
from rich.console import Console

from dayfly.demo.display import LiveTable, TextLines, has_keys, live_table, on_terminal
from dayfly.demo.nodes import DemoNode, Fleet, ask_notices, poll_status
from dayfly.demo.story import DEMO, DemoSettings, Event, State, Story
from eventbus.wakeup import Wakeup
from node import system

REFRESH_S = 0.5

# Nobody would miss a node that dies before the others know it. So `k` waits for that, at most so long after
# the start.
SETTLE_S_MAX = 60.0


def run_demo(fleet: Fleet, plan: DemoSettings, *, plain: bool, as_json: bool) -> DemoNode | None:
    """Run until the user stops it. Return the node that failed to start, if that ended the demo."""
    with ExitStack() as stack:
        display: TextLines | LiveTable
        table: LiveTable | None = None
        if plain or as_json or not on_terminal():
            display = TextLines(as_json=as_json, width=max(len(DEMO), *(len(n.name) for n in fleet.nodes)))
        else:
            display = table = stack.enter_context(live_table(plan, Console(), keys=has_keys()))
        demo = _Demo(fleet, plan, display)
        return trio.run(partial(demo.run, table))


class _Demo:
    def __init__(self, fleet: Fleet, plan: DemoSettings, display: TextLines | LiveTable) -> None:
        self._fleet = fleet
        self._plan = plan
        self._story = Story(plan, int(time.time() * 1000))
        self._display = display
        self._stopping = trio.Event()
        self._hurry = trio.Event()
        self._refresh = Wakeup()
        self._is_settled = not plan.down_after
        self._victim: DemoNode | None = None  # of a `k` that waits

    async def run(self, table: LiveTable | None) -> DemoNode | None:
        async with trio.open_nursery() as nursery:
            await nursery.start(self._follow_signals)
            try:
                self._show(self._plan.opening())
                self._fleet.start_gone()
                for node in self._fleet.nodes:
                    nursery.start_soon(poll_status, node, self._plan.count - 1)
                if self._plan.down_after:
                    nursery.start_soon(self._follow_notices)
                if table is not None and table.keys:
                    nursery.start_soon(self._follow_keys, table)
                failed = await self._watch()
                self._show([Event(DEMO, "stopping", "stopping all nodes")])
            finally:
                with trio.CancelScope(shield=True):
                    await self._fleet.stop(self._hurry)
            by_hand = [n.name for n in self._fleet.nodes if n.state is State.BY_HAND]
            left = f"; {', '.join(by_hand)} still runs, because it was started by hand" if by_hand else ""
            self._show([Event(DEMO, "stopped", f"all nodes have stopped{left}", {"by_hand": by_hand})])
            nursery.cancel_scope.cancel()
        return failed

    async def _watch(self) -> DemoNode | None:
        settled_by = trio.current_time() + SETTLE_S_MAX
        while not self._stopping.is_set():
            self._fleet.reap()
            for node in self._fleet.nodes:
                if not node.ever_up and not node.alive:
                    return node
            self._show(self._story.update([node.snapshot() for node in self._fleet.nodes]))
            is_broken = any(node.state.gone for node in self._fleet.nodes)
            self._is_settled |= self._story.all_ready or is_broken or trio.current_time() > settled_by
            if self._is_settled and self._victim is not None and self._victim.ever_up:
                self._fleet.kill(self._victim)
                self._victim = None
            with trio.move_on_after(REFRESH_S):
                await self._refresh.take()
        return None

    async def _follow_notices(self) -> None:
        while True:
            await trio.sleep(REFRESH_S)
            if node := next((node for node in self._fleet.nodes if node.state.answers), None):
                events = self._story.notices(await ask_notices(node))
                if events and not self._stopping.is_set():
                    self._show(events)

    def _show(self, events: Sequence[Event]) -> None:
        try:
            self._display.show([node.snapshot() for node in self._fleet.nodes], events)
        except OSError:
            with suppress(OSError):  # or Python reports an error at exit
                os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            self._stop()

    def _stop(self) -> None:
        self._stopping.set()
        self._refresh.notify()

    async def _follow_signals(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """The first signal stops the nodes, the second kills them."""
        numbers = [*system.STOP_SIGNALS, *system.QUIT_SIGNALS, *system.CHILD_SIGNALS]
        if not system.ignores_hangup():
            numbers += system.HANGUP_SIGNALS
        with trio.open_signal_receiver(*numbers) as signals:
            task_status.started()
            async for number in signals:
                if number in system.CHILD_SIGNALS:
                    self._refresh.notify()
                elif self._stopping.is_set():
                    self._hurry.set()
                else:
                    self._stop()

    async def _follow_keys(self, table: LiveTable) -> None:
        with suppress(OSError):
            while keys := await system.read_keys(sys.stdin.fileno()):
                for key in keys:
                    self._press(key, table)
                self._refresh.notify()

    def _press(self, key: str, table: LiveTable) -> None:
        nodes = self._fleet.nodes
        if key == "q":
            self._stop()
        elif key == "r":
            self._fleet.start_gone()
        elif key in "123456789" and int(key) <= len(nodes):
            table.selected = int(key) - 1
        elif key == "k" and not self._is_settled:
            self._victim = nodes[table.selected]
            self._show([Event(self._victim.name, "doomed", "will be killed as soon as the others know it")])
        elif key == "k":  # kill the selected node, or the next running node
            order = [(table.selected + i) % len(nodes) for i in range(len(nodes))]
            victim = next((i for i in order if nodes[i].alive and nodes[i].ever_up), None)
            if victim is not None:
                self._fleet.kill(nodes[victim])
                table.selected = (victim + 1) % len(nodes)
