"""Checkpoints: fingerprints of the records that a reader has, which any node can compare with its store.

A checkpoint has a `Span` and one tag for each range of keys in that span. A tag is a keyed hash of the count
and the digest sum of the range's *old* records: those stamped before the span's cutoff. All others are
*young*. A short TTL gives a young record an early key, so a `Survey` has to subtract such records.

Invariants:
- A feed gets a checkpoint only if it had passed every old record when the sums were taken.
- A node leaves out a record only if that record went into a tag that equals the reader's.

So clocks only choose the ranges. Late, expired and retracted records make tags differ, which causes repeats
and never a gap.

A checkpoint covers all records of the node, also those that its reader may not read. From the repeats, such a
reader can infer only that something has changed in a range of time.

Version 1 is URL-safe base64 of `_HEAD`, the tags, and a MAC of both and of the reader's scope.
"""

import hmac
import struct
from base64 import urlsafe_b64decode, urlsafe_b64encode
from bisect import bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from node.core import READ_BYTES, Core
from validator import Record

VERSION: Final = 1

# Two different sets of records get equal tags with a chance of 2^-64.
TAG_BYTES: Final = 8

# A checkpoint for a day has about 700 characters.
CHECKPOINT_CHARS_MAX: Final = 2_000

# The cutoff lies this far behind the slowest clock, so that the old records have reached all nodes.
SETTLE_MS: Final = 2_000

# Ranges are narrow at both ends of the span, where records arrive late or expire. They double in width up to
# this fraction of the span.
NARROWEST_MS: Final = 1_000
WIDEST_PARTS: Final = 24

# The range in which records are just expiring always differs. So the ranges that expire during a node's
# restart stay narrow.
RESTART_MS: Final = 64_000
RESTART_WIDTH_MS: Final = 4_000

# About 1 ms of work.
SURVEY_RECORDS: Final = 500

# The version, and the two times of the span.
_HEAD: Final = struct.Struct(">Bqq")


class Span(NamedTuple):
    """The times of the keys that a checkpoint describes, in Unix milliseconds. The cutoff is excluded."""

    oldest_ms: int
    cutoff_ms: int

    @classmethod
    def current(cls, node: Core) -> Span:
        now_ms = node.wall_ms()
        cutoff_ms = now_ms + min([0, *node.cluster.least_offsets_ms()]) - SETTLE_MS
        return cls(min(now_ms - node.config.ttl_ms + 1, cutoff_ms), cutoff_ms)

    def bounds(self) -> list[int]:
        """Return the ascending times that divide the span into ranges. They are part of the format."""
        length_ms = self.cutoff_ms - self.oldest_ms
        bounds = [self.oldest_ms]
        while bounds[-1] < self.cutoff_ms:
            below_ms, above_ms = bounds[-1] - self.oldest_ms, self.cutoff_ms - bounds[-1]
            width_ms = min(below_ms, above_ms // 2, length_ms // WIDEST_PARTS)
            if below_ms < RESTART_MS:
                width_ms = min(width_ms, RESTART_WIDTH_MS)
            bounds.append(min(bounds[-1] + max(width_ms, NARROWEST_MS), self.cutoff_ms))
        return bounds


class Checkpoint(NamedTuple):
    """`secret` is the key of the tags and of the MAC. It is not sent."""

    span: Span
    tags: tuple[bytes, ...]
    secret: bytes

    def encode(self, scope: bytes) -> str:
        """Return the text for a reader. `scope` names the filter of its feed, for which alone it holds."""
        body = _HEAD.pack(VERSION, *self.span) + b"".join(self.tags)
        return urlsafe_b64encode(body + _mac(self.secret, scope, body)).decode().rstrip("=")


def read_checkpoint(text: str, secrets: Sequence[bytes], scope: bytes) -> Checkpoint | None:
    """Decode a checkpoint. Return None unless it was made for this scope, with one of these secrets."""
    if len(text) > CHECKPOINT_CHARS_MAX:
        return None
    try:
        data = urlsafe_b64decode(text + "==")
        body, mac = data[:-TAG_BYTES], data[-TAG_BYTES:]
        version, oldest_ms, cutoff_ms = _HEAD.unpack_from(body)
    except ValueError, struct.error:
        return None
    span = Span(oldest_ms, cutoff_ms)
    tags = tuple(body[at : at + TAG_BYTES] for at in range(_HEAD.size, len(body), TAG_BYTES))
    if version != VERSION or oldest_ms > cutoff_ms or len(tags) != len(span.bounds()) - 1:
        return None
    for secret in secrets:
        if hmac.compare_digest(mac, _mac(secret, scope, body)):
            return Checkpoint(span, tags, secret)
    return None


def _mac(secret: bytes, scope: bytes, body: bytes) -> bytes:
    return hmac.digest(secret, b"checkpoint %d %b%b" % (len(scope), scope, body), "sha256")[:TAG_BYTES]


class Survey:
    """The counts and sums of the old records that the store held when this object was made.

    Call `step` until `is_done`. The store may change meanwhile. A young record that is removed before its
    step stays in its sum, which only makes a tag differ.

    Attributes:
        newest_seq: the last record that the sums include.
        last_old_seq: no old record in the sums arrived after this one.
        first_young_seq: no young record arrived before this one.
    """

    def __init__(self, node: Core, span: Span) -> None:
        self._node = node
        self.span = span
        self.bounds = span.bounds()
        windows = [node.window(lower_ms, upper_ms) for lower_ms, upper_ms in pairwise(self.bounds)]
        self.counts = [len(window) for window in windows]
        self.sums = [window.sum_ids(0, len(window)) for window in windows]
        self.newest_seq = node.store_statistics().seq
        self.first_young_seq = self.newest_seq + 1
        self.last_old_seq = 0
        self.is_done = False
        self._read_seq = self._last_young_seq = 0
        self._by_secret: dict[bytes, Checkpoint] = {}

    def step(self) -> None:
        """Look at the next few young records."""
        cutoff_ms = self.span.cutoff_ms
        arrived = self._node.stamped_since(cutoff_ms, self._read_seq, SURVEY_RECORDS, bytes_max=READ_BYTES)
        arrived = [entry for entry in arrived if entry[0] <= self.newest_seq]
        for seq, record in arrived:
            if record.time_stamp >= cutoff_ms:
                self._note_young(seq, record)
        if arrived and arrived[-1][0] < self.newest_seq:
            self._read_seq = arrived[-1][0]
            return
        if self._last_young_seq != self.newest_seq:
            self.last_old_seq = self.newest_seq
        self.is_done = True

    def _note_young(self, seq: int, record: Record) -> None:
        self.first_young_seq = min(self.first_young_seq, seq)
        if seq != self._last_young_seq + 1:
            self.last_old_seq = seq - 1
        self._last_young_seq = seq
        if record.cut_ms:
            number = bisect_right(self.bounds, record.time_stamp - record.cut_ms) - 1
            if 0 <= number < len(self.counts):
                self.counts[number] -= 1
                # This is the arithmetic of `Items.sum_ids`.
                self.sums[number] = (self.sums[number] - int.from_bytes(record.digest, "little")) % 2**256

    def checkpoint(self, secret: bytes) -> Checkpoint:
        """Return the checkpoint of a reader that has all the old records."""
        if secret not in self._by_secret:
            tags = tuple(self.tag(secret, number) for number in range(len(self.counts)))
            self._by_secret[secret] = Checkpoint(self.span, tags, secret)
        return self._by_secret[secret]

    def tag(self, secret: bytes, number: int) -> bytes:
        # A plain sum would let a limited token test guesses at the texts of others. Because the span is
        # hashed too, two checkpoints do not show which range has changed.
        facts = b"range %d %d %d %d %x" % (*self.span, number, self.counts[number], self.sums[number])
        return hmac.digest(secret, facts, "sha256")[:TAG_BYTES]

    def differences(self, theirs: Checkpoint) -> list[tuple[int, int]]:
        """Return the ranges, as times of keys, in which the reader may lack an old record."""
        # If this node's clock is slower than the issuer's, records below the span are still live here.
        ranges = [(0, self.span.oldest_ms)]
        ours = self.checkpoint(theirs.secret)
        for times, our_tag, their_tag in zip(pairwise(self.bounds), ours.tags, theirs.tags, strict=True):
            if our_tag != their_tag:
                ranges.append(times)
        return ranges
