"""The life cycle of a node, for `dayfly up` and for `dayfly.run_node`.

Start: load the journal, bind the client ports, start the node, then serve clients. Stop: HTTP first, then the
links, then the journal, so that records that were just posted still reach peers. Without a journal, the node
may first wait for those peers (`HandOver`).
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import trio

from dayfly.running.control import Control
from dayfly.running.listeners import StartError, start_listeners
from eventbus.log import Logger
from node.apps.alerts.notify.driver import finish
from node.apps.files.last_copies import LastCopies
from node.apps.values.restored import RestoredValues
from node.data.open_journal import close_journal, open_journal
from node.node import Node, system_clock
from node.process.memory import memory_limit, memory_shortage
from node.process.memory_guard import MemoryGuard
from node.process.terminal import first_error
from node.replication.hand_over import HandOver, announce_stop
from node.settings.config import Config
from storage import JournalStore, MemoryStore, StoreUnusable
from validator import Validator

_log = Logger("dayfly.node")

UTC_FILE = "/usr/share/zoneinfo/Etc/UTC"

# For HTTP and the links. We promise 5 s, besides a hand-over; Docker and others kill after 10 s.
NODE_STOP_S = 4.0

# On top of NODE_STOP_S. If it runs out, only the latest records from peers can be missing on disk.
JOURNAL_CLOSE_S = 0.5


class RecordsAbandoned(Exception):
    """The node has stopped, although records or files may be lost by that. It is logged."""


class Host(Protocol):
    """What a node runs in: a process of its own, or a thread of another program.

    The host sets `stopping` to stop the node. Each method is called at most once, in this order.

    Attributes:
        impatient: the host sets it to end a hand-over. With None, the node does not delay its stop for one.
    """

    stopping: trio.Event
    impatient: trio.Event | None
    owns_process: bool

    def make_control(self, node: Node) -> Control:
        """Return the control of the new node, before any port is bound."""
        ...

    def before_start(self, node: Node) -> None:
        """Act when the ports for clients are bound, and the node does not run yet."""
        ...

    def after_start(self, node: Node, nursery: trio.Nursery) -> None:
        """Act before the first client is served. Tasks in `nursery` must end soon after `stopping`."""
        ...


def first_message(error: BaseException) -> str:
    first = first_error(error)
    return str(getattr(first, "strerror", None) or first)


async def serve(
    config: Config,
    host: Host,
    validators: Sequence[Validator] = (),
    on_progress: Callable[[], None] = lambda: None,
) -> None:
    """Run a node until the host stops it. Raises StartError or KeyFileError, possibly in a group.

    After a hand-over that has failed, it raises RecordsAbandoned. `on_progress` is passed to `open_journal`.
    """
    store = None
    restored = RestoredValues()
    if config.data_dir is not None:
        _warn_of_memory(config)  # The memory may run out while the journal loads.
        store = await _open_journal(config, config.data_dir, restored, host.stopping, on_progress)
        if store is None:
            return
    stop_by_s: float | None = None
    try:
        node = Node(
            config, store=store, validators=validators, restored=restored, owns_process=host.owns_process
        )
        stop_by_s = await _run(node, host)
    finally:
        if store is not None:
            await close_journal(store, (stop_by_s or trio.current_time() + NODE_STOP_S) + JOURNAL_CLOSE_S)


def _warn_of_memory(config: Config) -> None:
    if shortage := memory_shortage(config, memory_limit()):
        _log.warning(f"{shortage.found}; {shortage.fix}")


def _warn_of_utc_file() -> None:
    """Warn if a mount on /etc/localtime has replaced the file of UTC with another zone."""
    with suppress(OSError):
        # The last line of a zone's file is its rule, such as UTC0 or CET-1CEST,M3.5.0,M10.5.0/3 (RFC 8536).
        rule = Path(UTC_FILE).read_bytes().removesuffix(b"\n").rpartition(b"\n")[2]
        if re.fullmatch(rb"[ -~]+", rule) and not re.fullmatch(rb"[A-Z]+0", rule):
            _log.warning(
                f"{UTC_FILE} holds another zone, as after a mount on /etc/localtime. Schedules in UTC are "
                "read in real UTC; give `dayfly expect --cron` the --tz of its job, and set TZ instead of "
                "that mount"
            )


async def _open_journal(
    config: Config,
    data_dir: Path,
    restored: RestoredValues,
    stopping: trio.Event,
    on_progress: Callable[[], None],
) -> JournalStore | None:
    """Return None if `stopping` is set while the records load."""
    store: JournalStore | None = None
    async with trio.open_nursery() as nursery:

        async def cancel() -> None:
            await stopping.wait()
            nursery.cancel_scope.cancel()

        nursery.start_soon(cancel)
        try:
            store = await open_journal(config, data_dir, system_clock().wall_ms, restored, on_progress)
        except StoreUnusable as error:
            raise StartError(str(error)) from None
        nursery.cancel_scope.cancel()
    return store


async def _run(node: Node, host: Host) -> float:
    """Run the node until the host stops it. Return the deadline of the shutdown, on trio's clock."""
    control = host.make_control(node)
    started = trio.Event()
    if host.owns_process and node.data_dir is None and isinstance(node.store, MemoryStore):
        node.add(MemoryGuard(node.store, node.bus, node.forwarder.child_bytes))
    has_given_up = False
    async with trio.open_nursery() as nursery:
        http_stopped = await start_listeners(nursery, node, started, host.stopping, control)
        host.before_start(node)
        await _start_node(nursery, node)
        if node.config.data_dir is None:  # It comes this late so that a refused start prints only its cause.
            _warn_of_memory(node.config)
        _warn_of_utc_file()
        host.after_start(node, nursery)
        started.set()
        await host.stopping.wait()
        announce_stop(node)
        node.waiters.close()
        deadline = trio.current_time() + NODE_STOP_S
        with trio.move_on_at(deadline):
            await finish(node.forwarder)
            await http_stopped.wait()
        if host.impatient is not None and node.data_dir is None:
            began_s = trio.current_time()
            has_given_up = not await _hand_over(node, host.impatient)
            deadline += trio.current_time() - began_s
        nursery.cancel_scope.deadline = deadline
        node.close()
    if has_given_up:
        raise RecordsAbandoned
    return deadline


async def _hand_over(node: Node, impatient: trio.Event) -> bool:
    """Wait like `HandOver.wait`. A linked node stays the sender of alerts, so it sends them meanwhile."""

    def resume_alerts() -> None:
        node.forwarder.is_stopping = False

    hand_over, connections = HandOver(node), node.cluster.data_connections
    copies = LastCopies(connections.swarm, hand_over.takers, hand_over.records, connections.sent_bytes)
    hand_over.duties += [copies, *node.targets.last_tries()]
    is_done = await hand_over.wait(impatient, resume_alerts)
    if not node.forwarder.is_stopping:
        await finish(node.forwarder)
    return is_done


async def _start_node(nursery: trio.Nursery, node: Node) -> None:
    reason = ""
    try:
        await nursery.start(node.run)
    except* OSError as errors:
        reason = first_message(errors)
    if reason:
        raise StartError(f"{reason}; choose another port with --peer")
