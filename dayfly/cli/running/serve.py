"""The life cycle of `dayfly up`.

Start: load the journal, bind the client ports, start the node, then serve clients. Stop: HTTP first, then the
links, then the journal, so that records that were just posted still reach peers.
"""

import gc
from contextlib import ExitStack
from pathlib import Path

import trio

from api.http.server import FILES_RESERVED
from dayfly.cli.running.control import Control
from dayfly.cli.running.greeting import log_start, name_open_peers
from dayfly.cli.running.listeners import StartError, start_listeners
from dayfly.cli.running.sd_notify import notify
from dayfly.cli.running.signals import follow_parent, follow_signals
from eventbus.log import Logger
from node.data.open_journal import close_journal, open_journal
from node.node import Node, system_clock
from node.notify.driver import finish
from node.settings.config import Config
from node.settings.key_files import KeyFileError
from node.system import die_with_parent, raise_open_files_max
from node.terminal import first_error
from storage import JournalStore, StoreUnusable

_log = Logger("dayfly.node")

# For HTTP and the links. We promise a stop within 5 s; Docker and others kill after 10 s.
NODE_STOP_S = 4.0

# On top of NODE_STOP_S. If it runs out, only the latest records from peers can be missing on disk.
JOURNAL_CLOSE_S = 0.5

# Seven times fewer collections than by default. Each takes at most 12 ms (measured).
GC_THRESHOLDS = (5_000, 20, 100)


def run_node(config: Config, parent_pipe: int | None = None) -> str:
    """Run a node until a signal, or until EOF on the descriptor `parent_pipe`.

    Return why it could not start; empty after a normal stop.
    """
    raise_open_files_max(config.connections_max + FILES_RESERVED)
    reason = ""
    try:
        with ExitStack() as last:
            trio.run(_serve, config, parent_pipe, last)
    except* (StartError, KeyFileError) as errors:
        reason = _first_message(errors)
    return reason


def _first_message(error: BaseException) -> str:
    first = first_error(error)
    return str(getattr(first, "strerror", None) or first)


async def _serve(config: Config, parent_pipe: int | None, last: ExitStack) -> None:
    if parent_pipe is not None:
        die_with_parent()  # a process under SIGSTOP cannot notice that the pipe closes
    stopping = trio.Event()
    controls: list[Control] = []
    async with trio.open_nursery() as watchers:
        await watchers.start(follow_signals, stopping, controls)
        if parent_pipe is not None:
            watchers.start_soon(follow_parent, parent_pipe, stopping)
        store = None if config.data_dir is None else await _open_journal(config, config.data_dir, stopping)
        if config.data_dir is None or store is not None:
            stop_by_s: float | None = None
            try:
                node = Node(config, store=store)
                # The demo kills its nodes, which would leave their files in the user's home.
                controls.append(control := Control(node, stopping, listed=parent_pipe is None))
                last.callback(control.close)  # after the journal: `stop_node` waits for this
                stop_by_s = await _run(node, stopping, control)
            finally:
                if store is not None:
                    await close_journal(
                        store, (stop_by_s or trio.current_time() + NODE_STOP_S) + JOURNAL_CLOSE_S
                    )
        watchers.cancel_scope.cancel()


async def _open_journal(config: Config, data_dir: Path, stopping: trio.Event) -> JournalStore | None:
    """Return None if `stopping` is set while the records load."""
    store: JournalStore | None = None
    async with trio.open_nursery() as nursery:

        async def cancel() -> None:
            await stopping.wait()
            nursery.cancel_scope.cancel()

        nursery.start_soon(cancel)
        try:
            store = await open_journal(config, data_dir, system_clock().wall_ms)
        except StoreUnusable as error:
            raise StartError(str(error)) from None
        nursery.cancel_scope.cancel()
    return store


async def _run(node: Node, stopping: trio.Event, control: Control) -> float:
    """Run the node until `stopping`. Return the deadline of the shutdown, on trio's clock."""
    async with trio.open_nursery() as nursery:
        http_stopped = await _start(nursery, node, stopping, control)
        nursery.start_soon(notify, node, stopping)
        async with trio.open_nursery() as until_stop:
            until_stop.start_soon(name_open_peers, node)
            until_stop.start_soon(control.keep_registered)
            await stopping.wait()
            until_stop.cancel_scope.cancel()
        node.waiters.close()
        nursery.cancel_scope.deadline = trio.current_time() + NODE_STOP_S
        await finish(node.forwarder)
        await http_stopped.wait()
        node.close()
    return nursery.cancel_scope.deadline


async def _start(nursery: trio.Nursery, node: Node, stopping: trio.Event, control: Control) -> trio.Event:
    """Return an event that is set when the HTTP server has stopped."""
    started = trio.Event()
    http_stopped = await start_listeners(nursery, node, started, stopping, control)
    if node.config.data_dir is not None:
        gc.collect()  # garbage from reading the journal could hold texts that are retracted later
    _tune_gc()
    await _start_node(nursery, node)
    log_start(node)
    started.set()
    return http_stopped


async def _start_node(nursery: trio.Nursery, node: Node) -> None:
    reason = ""
    try:
        await nursery.start(node.run)
    except* OSError as errors:
        reason = _first_message(errors)
    if reason:
        raise StartError(f"{reason}; choose another port with --peer")


def _tune_gc() -> None:
    # Modules, classes and routes live until exit. With a million records, freezing them cuts a full
    # collection from over 40 ms to 13 ms.
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    gc.enable()
