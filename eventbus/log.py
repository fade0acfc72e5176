"""The loggers of all parts of a node. They are in this package because every part that logs may import it.

structlog has one configuration for the whole process, and `dayfly up` sets it. A node that runs inside
another program must neither change nor use it, so that node sets `node_logger` for its own tasks and threads.
"""

from contextvars import ContextVar
from typing import Any

import structlog

node_logger = ContextVar[Any]("node_logger", default=None)


class Logger:
    """Has the methods of a structlog logger. Each call goes to `node_logger`, if that is set."""

    def __init__(self, name: str) -> None:
        self._of_process = structlog.get_logger(name)

    def __getattr__(self, method: str) -> Any:
        logger = node_logger.get()
        return getattr(self._of_process if logger is None else logger, method)
