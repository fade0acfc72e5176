"""The counters of an outgoing channel."""

from dataclasses import dataclass


@dataclass(slots=True)
class ChannelStatistics:
    """`url` is shown in the log, so it holds no secret. `failed` messages were given up, and `dropped` ones
    found the queue full. `error` says why the last attempt failed, if it did."""

    url: str = ""
    waiting: int = 0
    sent: int = 0
    failed: int = 0
    dropped: int = 0
    error: str = ""
