"""The state and the time limits of one reconciliation session.

Sessions take turns (`turns.py`), so without limits a stuck or hostile peer could block those with all others.
A frame that has begun within a limit may end after it: bytes of records are progress, and pings are not.
"""

from dataclasses import dataclass, field

from cluster.membership.peers import Peer

# Of complete silence, on a LAN.
SESSION_TIMEOUT_S = 5.0

# For the next answer, while the peer sends other traffic. It may have ignored us, but a frame of 1 MiB ahead
# of the answer takes this long at 300 kbit/s.
PEER_ANSWER_S_MAX = 30.0

# The most time that a session can have left without new records: three sync intervals, in which a correct
# peer lists 150,000 ids at an RTT of 100 ms.
FRUITLESS_S_MAX = 60.0

# Earned by each new record, so a slow link may take as long as it needs, but one record a minute does not
# hold a session. The largest pushed record, 64 KiB, takes 1.8 s at 300 kbit/s.
RECORD_S = 2.0

# Earned by a larger one. 1 MiB takes 28 s at 300 kbit/s.
LARGE_S = 30.0

# With only so much time left, paging gives way to Negentropy, which finds the few missing records sooner.
SEARCH_S_MIN = 30.0


@dataclass(slots=True)
class Session:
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
    # Whether the peer's first answer is to show where a copy of most of its records should begin.
    seeks_gap: bool = False
    # The next message, if the session is paused until more of the missing records have arrived.
    held: bytes | None = None
    heard_s: float = field(init=False)  # when the peer last sent anything
    answered_s: float = field(init=False)  # when the peer last answered
    fruitless_s: float = field(init=False)  # when to give up if the peer sends no new records

    def __post_init__(self) -> None:
        self.heard_s = self.answered_s = self.begun_s
        self.fruitless_s = self.begun_s + FRUITLESS_S_MAX

    def deadline_s(self, peer: Peer) -> float:
        return min(peer.due_s(self.heard_s, SESSION_TIMEOUT_S), peer.after_frame_s(self.fruitless_s))

    def fruitless(self, now_s: float) -> bool:
        return now_s >= self.fruitless_s

    def brought(self, records: int, large: int, now_s: float) -> None:
        """Extend the time limit for `records` new records, of which `large` are over 64 KiB."""
        more_s = RECORD_S * (records - large) + LARGE_S * large
        self.fruitless_s = min(max(self.fruitless_s, now_s) + more_s, now_s + FRUITLESS_S_MAX)

    def brings_little(self, now_s: float) -> bool:
        """Whether to stop paging, because too few records are new."""
        return now_s >= self.fruitless_s - SEARCH_S_MIN

    def answered(self, now_s: float) -> None:
        self.heard_s = self.answered_s = now_s

    def alive(self, now_s: float) -> None:
        """Note traffic that is not the answer."""
        self.heard_s = min(now_s, self.answered_s + PEER_ANSWER_S_MAX)
