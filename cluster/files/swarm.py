"""Schedule chunk requests and `Have` reports (docs/contributing/decisions/0015).

The driver reports each event to `Swarm`, then calls `decide` and carries out the result, and calls `decide`
again at `deadline_s`. Requests to one peer are answered in order. A peer has either up to
`FAST_PEER_REQUESTS_MAX` open requests, or one batch of small files.
"""

import math
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import chain, islice, product
from random import Random
from typing import Final, NamedTuple

from cluster.files.availability import (
    COMPLETE,
    EVERY_CHUNK,
    FETCHING,
    WAITING,
    Availability,
    PeerBitfield,
    lowest,
)
from cluster.files.batches import SMALL_BYTES_MAX, Batches
from cluster.files.routes import Routes
from cluster.protocol.engine_io import Send
from cluster.protocol.messages import NEXT_CHUNK, CopyReport, Have
from validator.manifest import CHUNK_BYTES

# In a simulation of 50 nodes, asking more peers at once only made the queues longer.
ASKED_PEERS_MAX: Final = 8

# The pipeline to an origin with unsent chunks, and to each of a file's few sources; other peers get one
# request. With one, the peer's uplink idles while a chunk is written and the next request travels.
PEER_REQUESTS_MAX: Final = 2

# More sources keep a link busy without a pipeline, in which requests would pile up at the slow ones.
FEW_SOURCES_MAX: Final = 2

# That pipeline if the peer answers within `FAST_S`. Then the CPU and the disk set the pace, so several
# chunks are hashed and written at once. On a slower link it would delay the chunks that a client waits for.
FAST_PEER_REQUESTS_MAX: Final = 6
FAST_S: Final = 0.1

# Fetched at once, smallest first, besides those that clients read.
FETCHED_FILES_MAX: Final = 4

# Between rounds of `Have`.
HAVE_PAUSE_S: Final = 0.01

# Per round. A new peer needs one for each file.
HAVES_MAX: Final = 256

# For all peers together, so that `Have`s do not delay records.
HAVE_BYTES_PER_S: Final = 200_000

# About the size of a `CopyReport` on the wire.
REPORT_BYTES: Final = 32

# The longest delay before a new chunk is reported.
PROGRESS_S: Final = 0.5

# That delay, as a share of the remaining download time. Each report wakes every peer, and early in a transfer
# they have enough to ask for anyway.
PROGRESS_SHARE: Final = 0.04

# Before the endgame asks a second peer for the same chunk.
LATE_S_MIN: Final = 0.1

# Exponential backoff after a failed request. A corrupt chunk causes the longest at once.
BACKOFF_S_MIN, BACKOFF_S_MAX = 0.5, 60.0


class AskPeer(NamedTuple):
    """Request a chunk. The driver must report the outcome to `Swarm.answered`, `refused` or `failed`."""

    peer: bytes
    content: bytes
    number: int
    in_batch: bool = False


class _Request(NamedTuple):
    file: Availability
    number: int
    since_s: float
    is_pipelined: bool = False  # whether more requests, for any file, may follow while this one is the oldest


@dataclass(slots=True)
class _Peer:
    rank: float  # a random number; each node prefers other peers
    took_s: float = 1.0  # how long its last answer took
    backoff_s: float = 0.0
    backoff_until_s: float = -math.inf


@dataclass(slots=True)
class _PendingHaves:
    """The `Have`s that are still to be sent. The dicts with None values are ordered sets."""

    untold: dict[bytes, dict[Availability, None]] = field(
        default_factory=dict[bytes, dict[Availability, None]]
    )
    progressed: dict[Availability, None] = field(default_factory=dict[Availability, None])
    untold_s: float = -math.inf
    progressed_s: float = -math.inf


class Swarm:
    """Decides which chunks to request from which peer.

    `files` is keyed by content hash. `wake` is called when `decide` may have something new.
    """

    def __init__(self, rng: Random, wake: Callable[[], None]) -> None:
        self.files: dict[bytes, Availability] = {}
        self.deadline_s = math.inf
        self.routes = Routes(b"", {}, (), ())
        self._rng = rng
        self._wake = wake
        self._peers: dict[bytes, _Peer] = {}
        self._requests: dict[bytes, list[_Request]] = {}  # by peer, the oldest first
        self._queue: list[tuple[int, bytes]] = []  # size and content of files for which peers have chunks
        self._read: dict[Availability, None] = {}  # files that clients read
        self._batches = Batches()
        self._news = _PendingHaves()

    # --- what the node does -----------------------------------------------------------------------------

    def add(
        self, content: bytes, chunks: int, pages: int, state: str, size: int | None = None
    ) -> Availability:
        small_bytes = size if size is not None and size <= SMALL_BYTES_MAX else None
        file = self.files[content] = Availability(content, chunks, pages, state, small_bytes)
        self._changed(file, self._peers)
        return file

    def remove(self, file: Availability) -> None:
        del self.files[file.content]
        self._read.pop(file, None)
        self._requeue(file)

    def hold(self, file: Availability, state: str, bits: int, *, keeps: bool) -> None:
        """Set our state and bitfield. `keeps`: the copy stays until the file expires."""
        file.state, file.bits, file.keeps = state, bits, keeps
        file.unsent &= bits
        file.began, file.rate = None, 0
        self._changed(file, self._peers)

    def uploaded(self, file: Availability) -> None:
        """Make this node the file's origin, with a complete copy."""
        if file.small_bytes is None:  # rationing a small file would only cost another `Have`
            file.unsent = ((1 << file.chunks) - 1) & ~file.offered
        self.hold(file, COMPLETE, EVERY_CHUNK, keeps=True)

    def gained(self, file: Availability, number: int) -> None:
        """Note a chunk that is verified and stored."""
        is_first = not file.bits
        file.bits |= 1 << number
        self._news.progressed[file] = None
        self._changed(file, self._peers if is_first else ())

    def damaged(self, file: Availability, number: int) -> None:
        """Fetch a chunk again, because it is corrupt on disk."""
        every = (1 << file.chunks + file.pages) - 1
        self.hold(file, FETCHING, file.bits & every & ~(1 << number), keeps=file.keeps)

    def ask_everywhere(self, file: Availability, *, again: bool = False) -> None:
        """Make all nodes fetch the file, even those that fetch on demand. `again` reminds the peers."""
        if again or not file.everywhere:
            file.everywhere = True
            self._changed(file, self._peers)

    def reads(self, file: Availability, reader: object, number: int | None) -> None:
        """Note the chunk that a client is reading; None when it stops."""
        if number is None:
            file.readers.pop(reader, None)
        else:
            file.readers[reader] = number
        if file.readers and file.state == FETCHING and self._knows(file):
            self._read[file] = None
            self._wake()
        else:
            self._read.pop(file, None)

    # --- nodes behind the peers -------------------------------------------------------------------------

    def reroute(self, routes: Routes) -> bool:
        """Use new routes. Return whether that can change which files this node must fetch."""
        old, self.routes = self.routes, routes
        is_moved = old.hops != routes.hops
        for peer in self._peers:
            reports = routes.reports.get(peer)
            if self.files and reports and (is_moved or reports != old.reports.get(peer)):
                self._news.untold.setdefault(peer, {}).update(dict.fromkeys(self.files.values()))
        return bool(routes.hops or routes.apart)

    def far(self, file: Availability) -> list[CopyReport]:
        """Return what the nodes behind the peers hold."""
        return self._reports(file, self.routes.hops)

    def has_source(self, file: Availability) -> bool:
        """Return whether a peer, or a node behind one, holds a part of the file."""
        return bool(file.offered) or any(report.chunks for report in self.far(file))

    def must_carry(self, file: Availability) -> bool:
        """Return whether a peer wants the file, and this node stands between it and a source."""
        if not self.routes.apart:
            return False
        whole = {peer for peer, held in file.peers.items() if held.state == COMPLETE}
        sides = {peer for peer, held in file.peers.items() if held.bits}
        sides |= {self.routes.hops[report.node] for report in self.far(file) if report.chunks}
        return any(
            file.peers[peer].state in (WAITING, FETCHING) and whole <= apart and not sides.isdisjoint(apart)
            for peer, apart in self.routes.apart.items()
            if peer in file.peers
        )

    def _reports(self, file: Availability, nodes: Iterable[bytes]) -> list[CopyReport]:
        # Only the next hop is believed, so an outdated report cannot circle.
        reports: list[CopyReport] = []
        for node in nodes:
            if node in file.peers:
                reports.append(file.report(node))
            elif report := file.relayed.get(self.routes.hops.get(node, b""), {}).get(node):
                reports.append(report)
        return reports

    # --- what peers do ----------------------------------------------------------------------------------

    def link_up(self, peer: bytes) -> None:
        self._peers[peer] = _Peer(self._rng.random())
        if self.files:
            self._news.untold[peer] = dict.fromkeys(self.files.values())
            self._wake()

    def link_down(self, peer: bytes) -> None:
        """Forget a peer and its requests.

        The driver must not report the outcome of this peer's open requests afterwards.
        """
        del self._peers[peer]
        self._drop_requests(peer)
        self._batches.link_down(peer)
        self._news.untold.pop(peer, None)
        for file in self.files.values():
            file.peers.pop(peer, None)
            file.relayed.pop(peer, None)
        self._wake()

    def on_have(self, peer: bytes, have: Have) -> None:
        file = self.files.get(have.content)
        # If the record has not arrived yet, this node asks the peer when it does.
        if file is None or len(have.bits) > (file.chunks + file.pages + 7) // 8:
            return
        bits = EVERY_CHUNK if have.state == COMPLETE else int.from_bytes(have.bits, "little")
        before = self._side(file, peer)
        file.peers[peer] = PeerBitfield(have.state, bits, have.has_unsent, have.keeps, have.rate)
        file.relayed.pop(peer, None)
        if have.others:
            file.relayed[peer] = {report.node: report for report in have.others}
        if news := {report.node for report in self._side(file, peer) - before}:
            reports = self.routes.reports
            self._changed(file, [p for p in self._peers if not news.isdisjoint(reports.get(p, ()))])
        self._sent(file, bits)
        if have.everywhere:
            self.ask_everywhere(file)
        self._changed(file, [peer] if have.asks else ())

    def _side(self, file: Availability, peer: bytes) -> set[CopyReport]:
        """Return what this node would pass on from a peer."""
        if not self.routes.reports:
            return set()
        behind = (node for node, hop in self.routes.hops.items() if hop == peer)
        return set(self._reports(file, (peer, *behind)))

    def serve(self, content: bytes, number: int) -> int | None:
        """Return the chunk to send for a request, with `NEXT_CHUNK` resolved, or None if we lack it."""
        file = self.files.get(content)
        if file is None:
            return None
        if number == NEXT_CHUNK:
            number = lowest(file.unsent)
        if not (0 <= number < file.chunks + file.pages and file.holds(number)):
            return None
        self._sent(file, 1 << number)
        return number

    def answered(self, peer: bytes, now_s: float) -> None:
        file, _, since_s, _ = self._close_request(peer)
        self._peers[peer].took_s, self._peers[peer].backoff_s = now_s - since_s, 0.0
        if file.began is not None and now_s > file.began[0]:
            chunks = file.count(file.bits) - file.began[1]
            file.rate = int(chunks * CHUNK_BYTES / (now_s - file.began[0]))
        self._wake()

    def refused(self, peer: bytes, now_s: float) -> None:
        file, number, _, _ = self._close_request(peer)
        if number == NEXT_CHUNK:  # it has just given out the last one
            file.peers[peer] = file.peers[peer]._replace(has_unsent=False)
        else:  # its next `Have` says what it has lost
            self._peers[peer].backoff_until_s = now_s + LATE_S_MIN
        self._wake()

    def failed(self, peer: bytes, now_s: float, *, lied: bool = False) -> None:
        """Drop all open requests to a peer, and back off. `lied`: a chunk did not match its hash."""
        self._drop_requests(peer)
        state = self._peers[peer]
        state.backoff_s = (
            BACKOFF_S_MAX if lied else min(max(state.backoff_s * 2, BACKOFF_S_MIN), BACKOFF_S_MAX)
        )
        state.backoff_until_s = now_s + state.backoff_s
        self._wake()

    # --- decisions --------------------------------------------------------------------------------------

    def decide(self, now_s: float) -> list[AskPeer | Send]:
        effects: list[AskPeer | Send] = []
        for file in [file for file in self._read if file.state == FETCHING]:
            effects += (asks := self._ask(file, now_s))
            if asks:  # to the back, or the first download would starve the others
                self._read[file] = self._read.pop(file)
        effects += self._ask_batches(now_s)
        for file in self._smallest():
            effects += self._ask(file, now_s)
        effects += self._send_haves(now_s)
        news = self._news
        self.deadline_s = min(
            now_s + LATE_S_MIN if self._queue else math.inf,
            news.untold_s if news.untold else math.inf,
            news.progressed_s if news.progressed else math.inf,
        )
        return effects

    def _smallest(self) -> list[Availability]:
        """Return the files to fetch now, besides batches and those being read."""
        while True:
            first = [self.files[content] for _, content in self._queue[:FETCHED_FILES_MAX]]
            if all(map(self._requeue, first)):  # their sources may have left
                return [file for file in first if file not in self._read]

    def _ask_batches(self, now_s: float) -> list[AskPeer]:
        asks: list[AskPeer] = []
        idle = [p for p in self._peers if p not in self._requests and self._batches.is_due(p)]
        for peer in sorted(idle, key=lambda p: self._peers[p].rank):
            if self._peers[peer].backoff_until_s <= now_s and len(self._requests) < ASKED_PEERS_MAX:
                asked = {request.file for request in chain(*self._requests.values())}
                if batch := self._batches.take(peer, asked):
                    self._requests[peer] = [_Request(file, 0, now_s) for file in batch]
                    asks += [AskPeer(peer, file.content, 0, in_batch=True) for file in batch]
        return asks

    def _ask(self, file: Availability, now_s: float) -> list[AskPeer]:
        asks: list[AskPeer] = []
        peers = [peer for peer in file.peers if self._peers[peer].backoff_until_s <= now_s]
        if file not in self._read:  # a peer must become idle to get its batch
            peers = [peer for peer in peers if not self._batches.is_due(peer)]
        peers.sort(key=lambda p: (not file.peers[p].has_unsent, self._peers[p].rank))
        requests = [request for request in chain(*self._requests.values()) if request.file is file]
        unasked = file.wanted & ~sum({1 << r.number for r in requests if r.number != NEXT_CHUNK})
        has_few_sources = sum(bool(held.bits) for held in file.peers.values()) <= FEW_SOURCES_MAX
        for before, peer in product(range(FAST_PEER_REQUESTS_MAX), peers):  # first the peers that are idle
            is_one_too_many = not before and len(self._requests) >= ASKED_PEERS_MAX
            if len(self._requests.get(peer, ())) != before or is_one_too_many:
                continue
            if before and not self._requests[peer][0].is_pipelined:
                continue
            if before >= PEER_REQUESTS_MAX and self._peers[peer].took_s > FAST_S:
                continue
            number = file.choose(file.peers[peer], unasked, self._rng)
            if number is None and not before:
                number = self._endgame(file, peer, requests, unasked, now_s)
            if number is not None:
                file.began = file.began or (now_s, file.count(file.bits))
                requests.append(_Request(file, number, now_s, number == NEXT_CHUNK or has_few_sources))
                self._requests.setdefault(peer, []).append(requests[-1])
                unasked &= EVERY_CHUNK if number == NEXT_CHUNK else ~(1 << number)
                asks.append(AskPeer(peer, file.content, number))
        return asks

    # To ask twice before the end made the whole swarm slower in the simulation.
    def _endgame(
        self, file: Availability, peer: bytes, requests: list[_Request], unasked: int, now_s: float
    ) -> int | None:
        """Endgame: once all chunks are requested, return an overdue one to request from `peer` too."""
        if unasked.bit_count() > sum(request.number == NEXT_CHUNK for request in requests):
            return None
        useful = file.peers[peer].bits & file.wanted
        due_s = now_s - max(2 * self._peers[peer].took_s, LATE_S_MIN)
        asked_s = {request.number: request.since_s for request in sorted(requests, key=lambda r: r.since_s)}
        return next(
            (n for n, s in asked_s.items() if n != NEXT_CHUNK and s < due_s and useful >> n & 1), None
        )

    def _send_haves(self, now_s: float) -> list[Send]:
        news = self._news
        if news.progressed and now_s >= news.progressed_s:
            for peer in self._peers:
                news.untold.setdefault(peer, {}).update(news.progressed)
            left_s = min(file.left_s for file in news.progressed)
            news.progressed, news.progressed_s = {}, now_s + min(left_s * PROGRESS_SHARE, PROGRESS_S)
        if not news.untold or now_s < news.untold_s:
            return []
        haves: list[tuple[bytes, Have]] = []
        for peer, untold in news.untold.items():
            nodes = self.routes.reports.get(peer, ())
            count = max(HAVES_MAX // len(news.untold) // (1 + len(nodes)), 1)
            for file in list(islice(untold, count)):
                del untold[file]
                if self._knows(file):
                    others = self._reports(file, nodes)
                    haves.append((peer, _have(file, others, asks=peer not in file.peers)))
        news.untold = {peer: untold for peer, untold in news.untold.items() if untold}
        size = sum(len(have.bits) + REPORT_BYTES * len(have.others) for _, have in haves)
        news.untold_s = now_s + HAVE_PAUSE_S + size / HAVE_BYTES_PER_S
        return [Send(peer, have) for peer, have in haves]

    def _close_request(self, peer: bytes) -> _Request:
        request = self._requests[peer].pop(0)
        if not self._requests[peer]:
            del self._requests[peer]
        self._ask_again(request.file)
        return request

    def _drop_requests(self, peer: bytes) -> None:
        for request in self._requests.pop(peer, ()):
            self._ask_again(request.file)

    def _ask_again(self, file: Availability) -> None:
        if file.small_bytes is not None and file.state == FETCHING:
            self._requeue(file)

    def _sent(self, file: Availability, bits: int) -> None:
        if file.unsent:
            file.unsent &= ~bits
            if not file.unsent:
                self._changed(file, self._peers)

    def _changed(self, file: Availability, tell: Iterable[bytes]) -> None:
        for peer in tell:
            self._news.untold.setdefault(peer, {})[file] = None
        self._requeue(file)
        self._wake()

    def _requeue(self, file: Availability) -> bool:
        """Keep a file queued only while a peer offers a part that we need. Return whether it is queued."""
        key = file.chunks, file.content
        place = bisect_left(self._queue, key)
        if self._queue[place : place + 1] == [key]:
            del self._queue[place]
        belongs = self._knows(file) and file.state == FETCHING and bool(file.wanted & file.offered)
        if belongs:
            insort(self._queue, key)
        if file.small_bytes is not None:
            (self._batches.note if belongs else self._batches.drop)(file)
        return belongs

    def _knows(self, file: Availability) -> bool:
        return self.files.get(file.content) is file


def _have(file: Availability, others: list[CopyReport], *, asks: bool) -> Have:
    bits = max(file.bits, 0)
    packed = bits.to_bytes((bits.bit_length() + 7) // 8, "little")
    flags = bool(file.unsent), file.keeps, file.everywhere, asks
    return Have(file.content, file.state, packed, file.rate, *flags, others)
