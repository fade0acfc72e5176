"""Whether the node's service is starting. Any command that reaches no node asks, so the imports are light."""

import contextlib
import re

from dayfly.cli.clock import now_ms
from dayfly.cli.service.presence import running_pid, touch, touched_ms
from dayfly.running.local import LocalNode, running_nodes
from node.http_client.advice import ANY_ADVICE

NAME = "dayfly"

# A start fails if the node neither answers nor makes progress with its journal for this long.
START_S_MAX = 120.0

STARTING = "the service is starting; its node answers when it has read its journal"
WAIT_ADVICE = "To wait for that: dayfly service start"

_LOOPBACK_URL = re.compile(r"://(127\.|\[::1\]|localhost[:/ ])")


def service_nodes() -> list[LocalNode]:
    """Return the service's node, if it has written its file."""
    pid = running_pid(NAME)
    return [node for node in running_nodes() if node.pid == pid]


def note_progress() -> None:
    """Tell the commands that wait for this service that its node has read more of its journal."""
    touch(NAME)


def is_starting() -> bool:
    """Return whether the service runs and has lately made progress, but its node is not up yet."""
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: the home is missing, or another user's.
        is_recent = abs(now_ms() - touched_ms(NAME)) < START_S_MAX * 1000
        return is_recent and running_pid(NAME) is not None and not service_nodes()
    return False


def without_second_start(message: str) -> str:
    """Return an error's message. If the service is starting, that replaces its advice.

    A message that names only nodes on other machines stays as it is.
    """
    *parts, _ = ANY_ADVICE.split(message)
    causes = "".join(parts)
    is_remote = "://" in causes and not _LOOPBACK_URL.search(causes)
    if not parts or is_remote or not is_starting():
        return message
    return f"{causes}\n{STARTING}\n{WAIT_ADVICE}"
