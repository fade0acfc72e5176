"""Tell from a peer's entry in `/v1/peers` whether a node is behind it, for the status and for `doctor`."""

from collections.abc import Iterable
from typing import Protocol

# A smaller difference may be a steady stream that reaches the peer first. A small store goes by share.
BEHIND_RECORDS = 100
BEHIND_SHARE = 0.1

BEHIND_FIX = "keep both nodes running and linked until `dayfly peers` shows them in sync"


class ComparedPeer(Protocol):
    @property
    def name(self) -> str: ...
    @property
    def records(self) -> int | None: ...
    @property
    def in_sync(self) -> bool | None: ...


def describe_backlog(held: int, peers: Iterable[ComparedPeer]) -> str:
    """Return a text such as "behind shop by about 10,000 records", or "" if no peer clearly holds more.

    `held` is the node's own count. Like those of the peers, it includes tombstones.
    """
    # `in_sync` leaves out the newest records and those that are about to expire, but the counts do not.
    counts = [(peer.records, peer.name) for peer in peers if peer.records and not peer.in_sync]
    if not counts:
        return ""
    records, name = max(counts)
    missing = records - held
    if missing < min(BEHIND_RECORDS, records * BEHIND_SHARE):
        return ""
    if missing == 1:
        return f"behind {name} by 1 record"
    return f"behind {name} by {about_records(missing)}"


def about_records(count: int) -> str:
    """Return a text such as "about 10,000 records". A peer's count is some seconds old, so it is rounded."""
    return f"about {round(count, 2 - len(str(count))):,} records"
