"""The duty of a stop to leave each record on another node. No I/O and no clock.

Only answers count. The node asks who holds each record that no `Agreement` covers, as for `?wait=2`. It asks
in the order of arrival, which is that of the pushes.

    every record has another holder            Done.
    every peer is stopping, stopped or full    Done. Nobody would keep the records.
    no progress for `Takers.stall_s`           Stalled.

Progress is a confirmed record, or bytes that have reached a peer: a large text takes long on a thin link.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from msgspec import Struct

from cluster.membership.peers import Peer
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import CONFIRM_DIGESTS_MAX, Message, Offer
from cluster.quorum import QuorumQueries
from eventbus.log import Logger
from node.replication.duty import State, Takers
from node.replication.replica import StoreReplica
from validator import FUTURE_MS_MAX, Record

_log = Logger("dayfly.node")

# After so long without progress, the records are offered. Anti-entropy would find them only seconds later.
OFFER_AFTER_S: Final = 0.2
# Fewer bytes than these are pings.
PROGRESS_BYTES: Final = 1024

# Half of what a peer keeps (`ASKED_DIGESTS_MAX`).
QUESTIONS_MAX: Final = 8
# Peers forget a question after a minute, and it is then asked again.
QUESTION_S: Final = 50.0
# A record that ends within this time is not waited for. A peer's clock may have ended it already.
ENDING_MS: Final = 5_000

type _Arrival = tuple[int, Record]  # with its sequence number, or a later one


class _Question(Struct):
    asked: list[_Arrival]
    asked_s: float
    unconfirmed: list[_Arrival]
    offer_ms: float = -inf  # when to offer the records next, by the peers' clocks


class LastRecords:
    """Implements `Duty` for the records that the store holds now.

    Args:
        delivered_bytes: how many bytes have reached a peer on its link, or 0 if that is not known.
    """

    def __init__(
        self,
        replica: StoreReplica,
        ttl_ms: int,
        takers: Takers,
        quorum: QuorumQueries,
        send: Callable[[bytes, Message], None],
        delivered_bytes: Callable[[bytes], int],
    ) -> None:
        self._replica = replica
        self._ttl_ms = ttl_ms
        self._takers = takers
        self._quorum = quorum
        self._send = send
        self._delivered_bytes = delivered_bytes
        self._questions: dict[int, _Question] = {}  # by number
        self._read_seq = 0
        self._last_seq = replica.last_seq()
        self._oldest: dict[bytes, None] = {}  # digests up to `_read_seq` that are still to be read, in order
        self._delivered: dict[bytes, int] = {}  # by peer, the bytes at its last progress
        self._progress_s: float | None = None
        self.state = State.MOVING

    def step(self, now: Now) -> State:
        self.state = self._step(now) if self._takers.awaited else State.DONE
        return self.state

    def _step(self, now: Now) -> State:
        self._skip_agreed(now)
        has_progress = self._follow_answers(now) | self._have_bytes_moved() | self._ask_more(now)
        if not (self._questions or self._has_unread()):
            return State.DONE
        if has_progress or self._progress_s is None:
            self._progress_s = now.s
        if now.s >= self._progress_s + OFFER_AFTER_S:
            self._offer(now)
        return State.STALLED if now.s >= self._progress_s + self._takers.stall_s() else State.MOVING

    def _has_unread(self) -> bool:
        return bool(self._oldest) or self._read_seq < self._last_seq

    def _trusted(self) -> list[Peer]:
        return [peer for id, peer in self._takers.with_room.items() if id not in self._takers.doubted]

    def _skip_agreed(self, now: Now) -> None:
        """Spare reading the arrivals of which an agreement covers all but the ones that expire first."""
        for peer in self._trusted():
            agreement = peer.agreement
            seq = min(agreement.seq, self._replica.reader.older_until(agreement.upper_ms), self._last_seq)
            if seq > self._read_seq:
                self._read_seq = seq
                ending_ms = now.wall_ms + ENDING_MS + max(peer.offset_ms, 0) - self._ttl_ms
                oldest = self._replica.window(max(ending_ms, 0), agreement.lower_ms)
                self._oldest |= dict.fromkeys(key[8:] for key in oldest.keys(0, len(oldest)))

    def _unproven(self, arrivals: list[_Arrival]) -> list[_Arrival]:
        for peer in self._trusted():
            arrivals = [each for each in arrivals if not peer.agreement.covers(*each)]
        return arrivals

    def _follow_answers(self, now: Now) -> bool:
        """End the questions that are settled, and return whether a record was confirmed."""
        has_progress = False
        for number, question in list(self._questions.items()):
            # The count is 0 if this node itself no longer holds the record.
            counts = self._quorum.counts(number, without=self._takers.stopping)[0]
            alone = [each for each, count in zip(question.asked, counts, strict=True) if count == 1]
            left = self._unproven(alone)
            has_progress |= len(left) < len(question.unconfirmed)
            question.unconfirmed = left
            if not left or now.s >= question.asked_s + QUESTION_S:
                self._quorum.forget(number)
                del self._questions[number]
                self._ask(left, now)
        return has_progress

    def _ask_more(self, now: Now) -> bool:
        """Ask about further records, and return whether there were any."""
        has_read = False
        for _ in range(QUESTIONS_MAX - len(self._questions)):
            if not self._has_unread():
                break
            has_read = True
            lasting = [a for a in self._read(now) if a[1].ends_at(self._ttl_ms) > now.wall_ms + ENDING_MS]
            self._ask(self._unproven(lasting), now)
        return has_read

    def _read(self, now: Now) -> list[_Arrival]:
        if digests := list(self._oldest)[:CONFIRM_DIGESTS_MAX]:
            for digest in digests:
                del self._oldest[digest]
            return [(self._last_seq, record) for record in self._replica.lookup(digests)]
        arrived = self._replica.reader.candidates(self._read_seq, now.wall_ms, CONFIRM_DIGESTS_MAX)
        self._read_seq = arrived[-1][0] if arrived else self._last_seq
        return [(seq, record) for seq, record in arrived if seq <= self._last_seq]

    def _ask(self, arrivals: list[_Arrival], now: Now) -> None:
        if arrivals:
            number = self._quorum.ask([record.digest for _, record in arrivals], QUESTION_S)
            self._questions[number] = _Question(arrivals, now.s, arrivals)

    def _have_bytes_moved(self) -> bool:
        have_moved = False
        for peer in self._takers.with_room:
            delivered = self._delivered_bytes(peer)
            # The count begins again if the link is replaced.
            if abs(delivered - self._delivered.get(peer, 0)) >= PROGRESS_BYTES:
                self._delivered[peer], have_moved = delivered, True
        return have_moved

    def _offer(self, now: Now) -> None:
        """Offer each question's records once, and again when the peers no longer refuse them as too new."""
        if not (peers := self._takers.with_room):
            return
        clock_ms = now.wall_ms + min(peer.least_offset_ms for peer in peers.values())
        for question in self._questions.values():
            if clock_ms >= question.offer_ms:
                records = [record for _, record in question.unconfirmed]
                accepted_ms = max(record.time_stamp for record in records) - FUTURE_MS_MAX
                question.offer_ms = accepted_ms if accepted_ms > clock_ms else inf
                for peer in peers:
                    self._send(peer, Offer(b"".join(record.digest for record in records)))

    def _count_left(self) -> int:
        unread = len(self._oldest) + max(self._last_seq - self._read_seq, 0)
        left = unread + sum(len(question.unconfirmed) for question in self._questions.values())
        return min(left, len(self._replica))

    def log_wait(self) -> None:
        _log.warning(
            "the stop waits for peers to take the records that only this node holds;"
            " a signal or a kill loses them",
            records_max=self._count_left(),
        )

    def log_end(self, *, has_waited: bool) -> None:
        if has_waited and self._takers.awaited:
            _log.info("other nodes hold all records now")
        elif has_waited:
            _log.warning("all peers are stopping too, so nobody takes the remaining records")

    def log_loss(self, reason: str) -> None:
        _log.error(
            "records that only this node held may be lost; post the missing ones again, and set --data-dir",
            records_max=self._count_left(),
            reason=reason or f"no peer has taken any for {self._takers.stall_s():.0f} s",
        )
