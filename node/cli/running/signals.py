"""What stops a running node or makes it reload its keys: signals, and the end of its parent."""

import ctypes
import os
import signal
import sys
from collections.abc import Sequence

import structlog
import trio

from node.node import Node
from node.settings.key_files import KeyFileError

_log = structlog.get_logger("dayfly.node")

# When the shell ends, Linux sends SIGHUP a moment before it takes the terminal away.
HANGUP_S = 0.1


async def follow_signals(
    stopping: trio.Event,
    nodes: Sequence[Node],
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Set `stopping` on a signal. SIGHUP reloads the keys instead, unless the terminal was closed."""
    had_terminal, outlives = _has_terminal(), signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    numbers = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
    with trio.open_signal_receiver(*numbers) as signals:
        task_status.started()
        async for number in signals:
            if number == signal.SIGHUP:
                if had_terminal:
                    await trio.sleep(HANGUP_S)
                # Under `nohup`, or sent on purpose, as by `systemctl reload`.
                if outlives or not had_terminal or _has_terminal():
                    for node in nodes:
                        _rekey(node)
                    continue
            if not stopping.is_set():
                _log.info("stopping", signal=signal.Signals(number).name)
            stopping.set()


def _rekey(node: Node) -> None:
    if node.config.key_file is None:
        _log.info("nothing to reload: the node has no --key-file")
        return
    try:
        node.rekey()
    except (KeyFileError, OSError) as error:
        _log.error("cannot reload the cluster keys; the old ones stay in use", reason=str(error))
    else:
        links = node.cluster.status().links
        _log.info("keys reloaded", links=str(links), accepted=links.accepted)


def _has_terminal() -> bool:
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return False
    return True


async def follow_parent(parent_pipe: int, stopping: trio.Event) -> None:
    # The parent holds the write end, so EOF means that it has exited.
    async with trio.lowlevel.FdStream(parent_pipe) as pipe:
        while await pipe.receive_some(64):
            pass
    _log.info("stopping", reason="the parent process has ended")
    stopping.set()


def die_with_parent() -> bool:
    """Ask for SIGKILL when the parent thread ends (prctl(2), PR_SET_PDEATHSIG). Return whether it worked."""
    if sys.platform != "linux":
        return False
    # A process under SIGSTOP cannot notice that the parent's pipe closes.
    pr_set_pdeathsig = 1
    failure: int = ctypes.CDLL(None).prctl(pr_set_pdeathsig, int(signal.SIGKILL), 0, 0, 0)
    return failure == 0
