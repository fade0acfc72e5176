"""The node's side of an embedded node: its event loop and its log. Nothing here changes the process."""

import logging
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from urllib.parse import urlsplit

import structlog
import trio

from cluster.address import WILDCARDS, format_address
from dayfly.running.control import Control
from dayfly.running.listeners import StartError
from dayfly.running.serve import RecordsAbandoned, first_message, serve
from eventbus.log import Logger, node_logger
from node.node import Node
from node.process.terminal import first_error
from node.settings.config import Config
from node.settings.exposure import start_warnings
from node.settings.key_files import KeyFileError
from validator import Validator

_log = Logger("dayfly.node")

READY_CHECK_S = 0.01

# The refusals of a link that only other settings can mend.
_MISMATCHES = ("rules", "cluster", "key", "encrypted", "open")


def run_in_this_thread(
    config: Config,
    validators: Sequence[Validator],
    addresses: Future[tuple[str, str]],
    stop: Future[None],
    hurry: Future[None],
) -> None:
    """Run a node until `stop` is set. Raises OSError if it cannot start.

    When the node is ready, `addresses` gets its URL and its address for peers. `hurry` ends a hand-over.
    """
    node_logger.set(_standard_logger(config))
    try:
        trio.run(ThreadHost(addresses).run, config, validators, stop, hurry)
    except BaseException as error:
        if isinstance(first_error(error), StartError | KeyFileError):
            raise OSError(first_message(error)) from None
        if addresses.done():
            _log.exception("the node has failed")
        raise


class ThreadHost:
    """Implements `serve.Host`."""

    owns_process = False

    def __init__(self, addresses: Future[tuple[str, str]]) -> None:
        self.stopping = trio.Event()
        self._hurried = trio.Event()
        self.impatient: trio.Event | None = self._hurried
        self._addresses = addresses

    async def run(
        self, config: Config, validators: Sequence[Validator], stop: Future[None], hurry: Future[None]
    ) -> None:
        token = trio.lowlevel.current_trio_token()

        def set_soon(event: trio.Event) -> None:
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(event.set)

        stop.add_done_callback(lambda _: set_soon(self.stopping))
        hurry.add_done_callback(lambda _: set_soon(self._hurried))
        # The loss is logged. An exception would fail a program whose own work has succeeded.
        with suppress(RecordsAbandoned):
            await serve(config, self, validators)

    def make_control(self, node: Node) -> Control:
        return Control(node, self.stopping, listed=False)

    def before_start(self, node: Node) -> None:
        for warning in start_warnings(node.config):
            _log.warning(warning)

    def after_start(self, node: Node, nursery: trio.Nursery) -> None:
        nursery.start_soon(self._report_ready, node)

    async def _report_ready(self, node: Node) -> None:
        while not self.stopping.is_set():
            _raise_if_refused(node)
            if node.ready:
                bound = urlsplit(node.http_urls[0])
                url = f"{bound.scheme}://{_dialable(bound.hostname or '', bound.port or 0)}"
                peer = _dialable(node.config.peer[0], node.cluster.port)
                _log.info("node up", name=node.name, http=url, peer=peer)
                self._addresses.set_result((url, peer))
                return
            await trio.sleep(READY_CHECK_S)


def _raise_if_refused(node: Node) -> None:
    """Raise StartError if the node would silently stay alone, because its peers have other settings."""
    join, peers = node.config.join, node.cluster.status().peers
    refused = [peer for peer in peers if peer.code in _MISMATCHES]
    if not join or not refused or any(peer.is_running for peer in peers):
        return
    # A host name can stand for several nodes, so with one, only the end of `join_timeout` decides.
    if node.ready or set(join) <= {peer.address for peer in refused}:
        raise StartError(f"cannot join {refused[0].address}: {refused[0].error}")


def _dialable(host: str, port: int) -> str:
    return format_address(WILDCARDS.get(host, host), port)


def _standard_logger(config: Config) -> object:
    """Return a structlog logger that writes to the logger `dayfly.node` of the standard library."""
    logger = logging.getLogger("dayfly.node")
    render: structlog.types.Processor = structlog.processors.KeyValueRenderer(key_order=["event"])
    if config.log_format == "json":
        render = structlog.processors.JSONRenderer()

    def as_arguments(_: object, method: str, event: structlog.types.EventDict) -> dict[str, object]:
        if not logger.hasHandlers():  # `logging` would print warnings to standard error.
            raise structlog.DropEvent
        exc_info = event.pop("exc_info", None)
        return {"msg": render(logger, method, event), "exc_info": exc_info}

    filtering = structlog.make_filtering_bound_logger(config.log_level)
    return structlog.wrap_logger(logger, [as_arguments], filtering, dict).bind()
