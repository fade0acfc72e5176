"""Tell the service manager, such as systemd, when the node is ready and when it stops.

Source:
    sd_notify(3).
"""

import os

import structlog
import trio

from node.node import Node

_log = structlog.get_logger("dayfly.node")

READY_CHECK_S = 0.1
"""How many seconds pass between two checks whether the node is ready. A check takes microseconds."""


async def notify(node: Node, stopping: trio.Event) -> None:
    """Tell systemd when the node is ready (`READY=1`) and when it begins to stop (`STOPPING=1`)."""
    # The path of a socket. The service manager expects lines of text there, each in a datagram.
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
    """Send one line to the service manager. If that fails, log a warning. The node works all the same."""
    address = "\0" + path[1:] if path.startswith("@") else path  # `@` means that the socket is not a file
    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as manager:
        try:
            await manager.sendto(line.encode(), address)
        except OSError as error:
            _log.warning(
                "cannot send to NOTIFY_SOCKET, so systemd does not know the state of this node",
                line=line,
                reason=error.strerror,
            )
