"""Limit how long this node compares its records with one peer.

Only one such session runs at a time. Without limits, a slow or hostile peer could block the sessions with all
others.
"""

from dataclasses import dataclass, field

SESSION_TIMEOUT_S = 5.0
"""How many seconds a peer may be silent while this node compares its records with it. Then the node continues
with another peer."""

PEER_ANSWER_S_MAX = 30.0
"""How many seconds to wait for the next answer in a comparison of records, while the peer sends only other
messages."""
# The peer may have ignored our question. But before its answer there can also be one message of 1 MiB, which
# takes this long on a line of 300 kbit/s.

FRUITLESS_S_MAX = 60.0
"""How many seconds this node keeps comparing its records with a peer that sends no new ones."""
# Our choice: three times the interval of reconciliation. In this time, a correct peer lists 150,000 ids if a
# round trip takes 100 ms.

RECORD_S = 2.0
"""Each new record from the peer extends the time limit of a comparison by this many seconds."""
# There is never more than a minute left. So a comparison over a slow line may take as long as it needs, but a
# peer that sends one record a minute is given up. Our choice: the largest record that is pushed has 64 KiB,
# and takes 1.8 s on a line of 300 kbit/s.

LARGE_S = 30.0
"""Each new record over 64 KiB extends the time limit of a comparison by this many seconds."""
# A record of 1 MiB takes 28 s on a line of 300 kbit/s.

SEARCH_S_MIN = 30.0
"""When a comparison of records with a peer has only this many seconds left, the node stops copying whole
pages of records. It uses the remaining time to search for single missing records."""
# For example, a node may have the oldest 12,000 of 30,000 records of 500 bytes. At 100 kB/s it would read
# pages for 70 s before it gets a new record.


@dataclass(slots=True)
class Session:
    """The state of a session, in which this node compares its records with those of a peer."""

    peer: bytes
    lower_ms: int  # the span of time that we compare, in Unix milliseconds
    upper_ms: int
    begun_s: float
    joining: bool  # whether the session was started because a link came up
    peer_records: int  # how many records the peer held when the link came up
    announced: int = 0  # how many records we announced to the peer
    # Whether we are copying pages of the peer's records; the next one begins after the key `after`.
    fetching: bool = False
    after: bytes = b""
    # Whether to copy no more pages: we have them all, or they did not help the last time.
    fetched: bool = False
    # The next message, if the session is paused until more of the missing records have arrived.
    held: bytes | None = None
    heard_s: float = field(init=False)  # when the peer last sent anything
    answered_s: float = field(init=False)  # when the peer last answered
    fruitless_s: float = field(init=False)  # when to give up if the peer sends no new records

    def __post_init__(self) -> None:
        self.heard_s = self.answered_s = self.begun_s
        self.fruitless_s = self.begun_s + FRUITLESS_S_MAX

    @property
    def deadline_s(self) -> float:
        """When to give up comparing our records with those of the peer, if it sends nothing more (monotonic
        seconds)."""
        return min(self.heard_s + SESSION_TIMEOUT_S, self.fruitless_s)

    def fruitless(self, now_s: float) -> bool:
        """Return whether to give up the comparison, because the peer has sent too few new records for too
        long."""
        return now_s >= self.fruitless_s

    def brought(self, records: int, large: int, now_s: float) -> None:
        """Extend the time limit of this session, because the peer has sent new records.

        `records` counts all new records, and `large` counts those over 64 KiB.
        """
        more_s = RECORD_S * (records - large) + LARGE_S * large
        self.fruitless_s = min(self.fruitless_s + more_s, now_s + FRUITLESS_S_MAX)

    def brings_little(self, now_s: float) -> bool:
        """Return whether to stop copying the peer's records page by page, because too few of them are new."""
        return now_s >= self.fruitless_s - SEARCH_S_MIN

    def answered(self, now_s: float) -> None:
        """Remember that the peer has answered our last message, so that the time limit for the next answer
        begins now."""
        self.heard_s = self.answered_s = now_s

    def alive(self, now_s: float) -> None:
        """Remember that the peer is alive, although it has not answered our last message yet. It gets more
        time, but at most `PEER_ANSWER_S_MAX` seconds."""
        self.heard_s = min(now_s, self.answered_s + PEER_ANSWER_S_MAX)
