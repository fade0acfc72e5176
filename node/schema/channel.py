"""The counters of an outgoing channel."""

from dataclasses import dataclass


@dataclass(slots=True)
class ChannelStatistics:
    """What a channel has done so far.

    Attributes:
        url: the log shows it, so it holds no secret.
        failed: messages that were given up.
        dropped: messages that found the queue full.
        error: why the last attempt failed, if it did.
    """

    url: str = ""
    waiting: int = 0
    sent: int = 0
    failed: int = 0
    dropped: int = 0
    error: str = ""
