"""The client's log. `logging` is slow to import, so that waits until there is something to say."""

import re
import threading
from functools import cache
from typing import TYPE_CHECKING

from dayfly.client.request import NodeAddress

if TYPE_CHECKING:
    from logging import Logger

_thread = threading.local()


def log_warning(sentence: str) -> None:
    """Log a warning that shows even in a program that has not set up `logging`."""
    import logging

    logging.getLogger("dayfly.client").warning(sentence)


def log_change(address: NodeAddress, problem: str) -> None:
    """Log what is wrong with a node, or without a `problem` that it is back."""
    # A mistyped URL may hold a password or a token, and a foreign server's answer may hold line breaks.
    url = re.sub(r"(?<=://).*@|[?#].*", "", address.node)
    label = address.label.replace(address.node, url)
    _thread.is_logging = True
    try:
        if problem:
            _nodes_logger().warning("%s %s", label, " ".join(problem.replace(address.node, url).split()))
        else:
            _nodes_logger().info("%s is back", label)
    except Exception:  # noqa: S110 - the log itself has failed
        # The request must still fail over. A handler may need the event loop's thread, and `logging` cannot
        # be imported while Python exits.
        pass
    finally:
        _thread.is_logging = False


def may_log_change() -> bool:
    """Return False within `log_change`, where a handler that posts would call itself without end."""
    return not getattr(_thread, "is_logging", False)


@cache
def _nodes_logger() -> Logger:
    import logging

    logger = logging.getLogger("dayfly.client.nodes")
    # Without a handler, Python would print the warnings, and cron would mail them.
    logger.addHandler(logging.NullHandler())
    return logger
