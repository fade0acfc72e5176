"""Report readiness and shutdown to a service manager: sd_notify(3)."""

import os

import trio

from eventbus.log import Logger
from node.node import Node

_log = Logger("dayfly.node")

# Polling is cheap: a check takes microseconds.
READY_CHECK_S = 0.1


async def notify(node: Node, stopping: trio.Event) -> None:
    path = os.environ.get("NOTIFY_SOCKET", "")
    if not path:
        return
    while not (node.ready or stopping.is_set()):
        with trio.move_on_after(READY_CHECK_S):
            await stopping.wait()
    if not stopping.is_set():
        await _send("READY=1", path)
        await stopping.wait()
    await _send("STOPPING=1", path)


async def _send(line: str, path: str) -> None:
    address = "\0" + path[1:] if path.startswith("@") else path  # abstract namespace
    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as manager:
        try:
            await manager.sendto(line.encode(), address)
        except OSError as error:
            _log.warning(
                "cannot send to NOTIFY_SOCKET, so systemd does not know the state of this node",
                line=line,
                reason=error.strerror,
            )
