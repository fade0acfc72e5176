"""Range-based set reconciliation: Negentropy Protocol V1 (hoytech/negentropy).

The two sides compare fingerprints of ranges, and split those that differ until their ids can be listed, so
the cost follows the size of the difference. Only the initiator learns the result. Neither side keeps state
between messages, so the items may change between calls, though not during one.

Below, `lower` and `upper` are ranks in `Items` unless typed as bytes, and a bound is a prefix of a key.
"""

import hashlib
from itertools import takewhile
from typing import NamedTuple

from cluster.protocol.items import Items
from cluster.sync import negentropy_wire as wire
from cluster.sync.negentropy_wire import Mode, NegentropyError, RangeWriter


class Cut(NamedTuple):
    """How to split a differing range: into `buckets` parts, or below `id_list_items_max` as an id list."""

    # More buckets mean fewer round trips but more bytes.
    buckets: int
    id_list_items_max: int


# As in the reference implementation.
REFERENCE = Cut(16, 32)

# What Dayfly uses. Finding 1,000 ids among 10^6 takes 0.7 MB, against 1.2 MB for `REFERENCE` (measured).
# Finding one lists 4 ids instead of 15.
FINE = Cut(8, 8)

# Listed in the first message (512 bytes), so that a recent loss is found in one round trip.
NEWEST_ITEMS = 16

# Going back in time, each range of the first message is so many times larger. A million items then need nine
# ranges, at the price of a longer search for an old one.
NEWEST_GROWTH = 4

# From the reference implementation. One split range, about 1.1 KiB, must fit.
FRAME_BYTES_MIN = 4096

# From the reference implementation. For the final fingerprint range, at most 150 bytes.
FRAME_RESERVE_BYTES = 200

# Handled per message; the rest is deferred. Each takes 5 to 20 µs with 10^6 items, and 8 KiB could hold
# 2,700. A correct peer sends at most 862.
RANGES_MAX = 1024

# A *gap* is a span in which one answer lists so many ids that we lack. A full answer has about 250.
GAP_IDS_MIN = 200
# And we hold at most this share of that number in it, since a copy may bring those records again.
GAP_HELD_SHARE_MAX = 0.25


def fingerprint(items: Items, begin: int, end: int) -> bytes:
    return _hash(items.sum_ids(begin, end), end - begin)


def fingerprint_without(items: Items, count: int, total: int) -> bytes:
    """Return the fingerprint of the items, except for `count` of them, whose ids have the sum `total`."""
    return _hash((items.sum_ids(0, len(items)) - total) % 2**256, len(items) - count)


def _hash(total: int, count: int) -> bytes:
    # Source: Negentropy Protocol V1. If a peer could choose ids freely, it could make a different set with
    # the same fingerprint. But ids are SHA-256 digests, which each node computes itself.
    hashed = total.to_bytes(32, "little") + wire.encode_varint(count)
    return hashlib.sha256(hashed).digest()[: wire.FINGERPRINT_PAYLOAD_BYTES]


FINGERPRINT_OF_NOTHING = hashlib.sha256(bytes(33)).digest()[: wire.FINGERPRINT_PAYLOAD_BYTES]


class Step(NamedTuple):
    """The result of one round.

    Attributes:
        message: the next one to send, or None when done.
        have: the keys that only we hold.
        need: the digests that only the peer holds.
        gap: the key after which a gap begins. Then `need` has only what lies before it.
    """

    message: bytes | None
    have: list[bytes]
    # If `have` reached its limit, we may have some of these too.
    need: list[bytes]
    gap: bytes | None = None


class Negentropy:
    """Either side of the protocol. `frame_bytes_max` limits our messages; 0 means no limit."""

    def __init__(self, items: Items, frame_bytes_max: int = 0, cut: Cut = REFERENCE) -> None:
        if 0 != frame_bytes_max < FRAME_BYTES_MIN:
            raise ValueError(f"frame_bytes_max is {frame_bytes_max}; use 0 or at least {FRAME_BYTES_MIN}")
        self._items = items
        self._cut = cut
        self._space = frame_bytes_max - FRAME_RESERVE_BYTES if frame_bytes_max else None

    def initiate(self, newest_first: bool = False) -> bytes:
        """Return the first message. `newest_first` saves round trips if the differences are recent."""
        out = RangeWriter()
        if newest_first:
            self._divide_newest(out)
        else:
            self._divide(out, 0, len(self._items), wire.INFINITY)
        return out.message()

    def probe(self) -> bytes:
        """Return a first message of 20 bytes, for a peer that is probably in sync."""
        out = RangeWriter()
        # If it is, the answer has 1 byte. If not, this costs one round trip more than `initiate`.
        self._state_rest(out, 0)
        return out.message()

    def respond(self, message: bytes) -> bytes:
        """Return the responder's answer to a message. Raises NegentropyError for a malformed one."""
        if wire.read_version(message) != wire.NEGENTROPY_VERSION:
            # The protocol requires this answer to another version.
            return bytes((wire.NEGENTROPY_VERSION,))
        return self._answer(message, None).message()

    def reconcile(self, message: bytes, have_max: int | None = None, *, finds_gap: bool = False) -> Step:
        """Take the initiator's next step.

        Raises NegentropyError for a malformed message or another version.
        """
        version = wire.read_version(message)
        if version != wire.NEGENTROPY_VERSION:
            raise NegentropyError(
                f"the peer uses version 0x{version:02x} of the Negentropy protocol, and this node 0x61; "
                "upgrade the older node"
            )
        # Without a limit, a peer could claim to have no records, and we would have to return all of ours.
        difference = _Difference(len(self._items) if have_max is None else have_max)
        out = self._answer(message, difference)
        lists = difference.lists
        gap = _find_gap(lists) if finds_gap else None
        if gap is not None:
            lists = lists[: lists.index(gap)]
        need = dict.fromkeys(id for each in lists for id in each.need)
        next_message = out.message() if out.says_something else None
        return Step(next_message, difference.have, list(need), None if gap is None else gap.after)

    def _answer(self, message: bytes, difference: _Difference | None) -> RangeWriter:
        # `difference` is None on the responder.
        out = RangeWriter()
        lower = 0
        for count, theirs in enumerate(wire.read_ranges(message)):
            if count == RANGES_MAX:
                self._state_rest(out, lower)
                break
            upper = self._items.rank(theirs.upper)
            mark = out.mark()
            if theirs.mode is Mode.FINGERPRINT and theirs.payload != fingerprint(self._items, lower, upper):
                self._divide(out, lower, upper, theirs.upper)
                if self._is_full(out):
                    out.rewind(mark)
                    # As in the reference implementation, the fingerprint of the rest does not cover the keys
                    # of this range. So the peer sees a difference. The exception is a peer without keys in
                    # this range: it could see no difference, so then the range is covered.
                    self._state_rest(out, lower if theirs.payload == FINGERPRINT_OF_NOTHING else upper)
                    break
            elif theirs.mode is Mode.ID_LIST and difference is None:
                upper = self._list(out, lower, upper, theirs.upper)
                if self._is_full(out):
                    self._state_rest(out, upper)
                    break
            else:
                if theirs.mode is Mode.ID_LIST and difference is not None:
                    difference.note(theirs, self._items, lower, upper, start=out.end)
                out.skip(theirs.upper)
            lower = upper
        return out

    def _is_full(self, out: RangeWriter) -> bool:
        return self._space is not None and len(out) > self._space

    def _list(self, out: RangeWriter, lower: int, upper: int, bound: bytes) -> int:
        """Write as many ids as fit, and return the rank after the last."""
        if self._space is not None:
            # At least one, even if it exceeds the limit, so that each message makes progress.
            fitting = (self._space - len(out)) // 32 + 1
            if fitting < upper - lower:
                *keys, beyond = self._items.keys(lower, lower + fitting + 1)
                out.id_list(beyond, keys)
                return lower + fitting
        out.id_list(bound, self._items.keys(lower, upper))
        return upper

    def _divide(self, out: RangeWriter, lower: int, upper: int, bound: bytes) -> None:
        if upper - lower < self._cut.id_list_items_max:
            out.id_list(bound, self._items.keys(lower, upper))
            return
        size, longer = divmod(upper - lower, self._cut.buckets)  # the first `longer` parts have one key more
        for bucket in range(self._cut.buckets):
            end = lower + size
            if bucket < longer:
                end += 1
            self._state(out, lower, end, bound if end == upper else self._bound_at(end))
            lower = end

    def _divide_newest(self, out: RangeWriter) -> None:
        cuts: list[int] = []
        begin, size = len(self._items), NEWEST_ITEMS
        while begin > size:
            begin -= size
            cuts.append(begin)
            size *= NEWEST_GROWTH
        lower = 0
        for cut in reversed(cuts):
            self._state(out, lower, cut, self._bound_at(cut))
            lower = cut
        newest = self._items.keys(lower, len(self._items))
        if newest:
            out.id_list((int.from_bytes(newest[-1][:8], "big") + 1).to_bytes(8, "big"), newest)
        # This says that we have no newer records.
        out.fingerprint(wire.INFINITY, FINGERPRINT_OF_NOTHING)

    def _state_rest(self, out: RangeWriter, lower: int) -> None:
        """End the message with one fingerprint of everything from `lower` on."""
        if out.end != wire.INFINITY:
            self._state(out, lower, len(self._items), wire.INFINITY)

    def _state(self, out: RangeWriter, lower: int, upper: int, bound: bytes) -> None:
        out.fingerprint(bound, fingerprint(self._items, lower, upper))

    def _bound_at(self, rank: int) -> bytes:
        before, after = self._items.keys(rank - 1, rank + 1)
        return wire.separating_bound(before, after)


class _List(NamedTuple):
    """An id list of the peer that has ids which we lack."""

    need: list[bytes]
    after: bytes  # They all follow this key or bound.
    lower: int
    upper: int


def _find_gap(lists: list[_List]) -> _List | None:
    """Return the first list such that the span from it to the last one is a gap."""
    lacking = sum(len(each.need) for each in lists)
    for each in lists:
        held = lists[-1].upper - each.lower
        if lacking >= GAP_IDS_MIN and held <= lacking * GAP_HELD_SHARE_MAX:
            return each
        lacking -= len(each.need)
    return None


class _Difference:
    def __init__(self, have_max: int) -> None:
        self.have: list[bytes] = []
        self.lists: list[_List] = []
        self._have_max = have_max

    def note(self, theirs: wire.Range, items: Items, lower: int, upper: int, start: bytes) -> None:
        their_ids = dict.fromkeys(theirs.ids)
        space = self._have_max - len(self.have)
        ours = {key[8:]: key for key in items.keys(lower, min(upper, lower + space + len(their_ids)))}
        self.have += [key for id, key in ours.items() if id not in their_ids][:space]
        if need := [id for id in their_ids if id not in ours]:
            # A list is in the order of keys, so a copy can skip the records at its start that we hold.
            shared = list(takewhile(ours.__contains__, their_ids))
            after = ours[shared[-1]] if shared else start
            self.lists.append(_List(need, after, lower, upper))
