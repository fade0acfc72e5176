"""Subscriptions to channels and patterns. The channel of a record is its id up to the last slash."""

import math
import re
from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from api.access.pool import Pool, share_of
from api.errors import Problem
from api.feeds.watches import Watch
from cluster.address import counted_address
from validator import ID_BYTES_MAX

# Of one connection. Django Channels needs two for each user. A client that reconnects names all in one
# command, and this many of Channels' names still fit into one.
CHANNELS_MAX: Final = 16_384

# Different ones. Each new record is matched against each pattern.
NODE_PATTERNS_MAX: Final = 256

# As Redis reads a pattern: a set ends at the first bare `]` that ends no range, or with the pattern.
_MEMBER = re.compile(rb"\\(.)|([^\]])(?:-(.))?", re.DOTALL)
_TOKEN = re.compile(rb"\[(?P<not>\^?)(?P<set>(?:%b)*)\]?|\\?." % _MEMBER.pattern, re.DOTALL)
_SPECIAL = re.compile(rb"[*?\[\\]")


class SubscriberCounts:
    """How many clients of this node have subscribed to each channel and each pattern."""

    def __init__(self) -> None:
        self.channels: Counter[bytes] = Counter()
        self.patterns: Counter[bytes] = Counter()
        self._users: Counter[tuple[str, bytes]] = Counter()  # by address and pattern
        # Addresses may have the same patterns, so the node's total is not the sum of theirs.
        self._different = Pool("different patterns", math.inf, share_of(NODE_PATTERNS_MAX))

    def check_patterns(self, address: str, names: list[bytes]) -> None:
        """Raise Problem if the node or the address would have too many different patterns."""
        if len(self.patterns.keys() | names) > NODE_PATTERNS_MAX:
            raise Problem("busy", f"all clients of a node can have {NODE_PATTERNS_MAX} different patterns")
        host = counted_address(address)
        self._different.check(address, sum((host, name) not in self._users for name in set(names)))

    def count_pattern(self, address: str, name: bytes, change: int) -> None:
        key = (counted_address(address), name)
        before = len(self._users)
        self._users[key] += change
        if not self._users[key]:
            del self._users[key]
        self._different.change(address, len(self._users) - before)

    def receivers(self, channel: bytes) -> int:
        """Return how many subscriptions get a message on this channel."""
        return self.channels[channel] + sum(n for p, n in self.patterns.items() if matches(p, channel))


class Subscriptions:
    """One client's subscriptions. Each receives only the records after the sequence number stored with it.

    Attributes:
        watch: gets the prefix of each subscription. Set it before the first `add`.
    """

    def __init__(self, subscribers: SubscriberCounts, address: str) -> None:
        self.watch: Watch | None = None
        self._address = address
        self._subscribers = subscribers
        self._channels: dict[bytes, int] = {}
        self._patterns: dict[bytes, int] = {}

    def __len__(self) -> int:
        return len(self._channels) + len(self._patterns)

    def names(self, is_pattern: bool) -> list[bytes]:
        return list(self._tables(is_pattern)[0])

    def check(self, names: list[bytes], is_pattern: bool) -> int:
        """Return how many of `names` are new. Raises Problem if adding them would exceed a limit."""
        own, _ = self._tables(is_pattern)
        if max(map(len, names)) > ID_BYTES_MAX:
            raise Problem("too-large", f"the name of a channel can have at most {ID_BYTES_MAX} bytes")
        new_count = len({name for name in names if name not in own})
        if is_pattern:
            self._subscribers.check_patterns(self._address, names)
        elif len(own) + new_count > CHANNELS_MAX:
            raise Problem("too-many", f"a connection can have {CHANNELS_MAX} channels; use more connections")
        return new_count

    def add(self, name: bytes, is_pattern: bool, after_seq: int) -> None:
        own, _ = self._tables(is_pattern)
        if name not in own:
            own[name] = after_seq
            self._count(name, is_pattern, 1)

    def remove(self, name: bytes, is_pattern: bool) -> None:
        own, _ = self._tables(is_pattern)
        if own.pop(name, None) is not None:
            self._count(name, is_pattern, -1)

    def _count(self, name: bytes, is_pattern: bool, change: int) -> None:
        _, counts = self._tables(is_pattern)
        counts[name] += change
        if not counts[name]:
            del counts[name]
        if is_pattern:
            self._subscribers.count_pattern(self._address, name, change)
        if self.watch is not None:
            self.watch.change(prefix_of(name, is_pattern), change)

    def clear(self) -> None:
        for is_pattern in (False, True):
            for name in self.names(is_pattern):
                self.remove(name, is_pattern)

    def snapshot(self) -> Subscriptions:
        """Return a copy for `heads` that does not count as a subscriber, and has no watch."""
        copy = Subscriptions(SubscriberCounts(), self._address)
        copy._channels, copy._patterns = self._channels.copy(), self._patterns.copy()
        return copy

    def heads(self, prefix: str) -> Iterator[tuple[int, tuple[bytes, ...]]]:
        """Yield the sequence number of each matching subscription, and its Redis message less the payload.

        `prefix` is a record's id up to and including the last slash. Only patterns match an id without one.
        """
        channel = prefix[:-1].encode()
        if prefix and channel in self._channels:
            yield self._channels[channel], (b"message", channel)
        for pattern, after_seq in self._patterns.items():
            if matches(pattern, channel):
                yield after_seq, (b"pmessage", pattern, channel)

    def _tables(self, is_pattern: bool) -> tuple[dict[bytes, int], Counter[bytes]]:
        subscribers = self._subscribers
        return (
            (self._patterns, subscribers.patterns) if is_pattern else (self._channels, subscribers.channels)
        )


def prefix_of(name: bytes, is_pattern: bool) -> str:
    """Return what all ids of a channel or pattern begin with. A pattern may be cut within a character."""
    return (
        _SPECIAL.split(name, 1)[0].decode(errors="ignore")
        if is_pattern
        else f"{name.decode(errors='replace')}/"
    )


def matches(pattern: bytes, channel: bytes) -> bool:
    """Redis glob matching: `*`, `?`, `[a-z]`, `[^a]` and backslash escapes."""
    return _compiled(pattern).fullmatch(channel) is not None


@lru_cache(NODE_PATTERNS_MAX)
def _compiled(pattern: bytes) -> re.Pattern[bytes]:
    parts = [b""]  # what stands between the stars
    for token in _TOKEN.finditer(pattern):
        if token[0] == b"*":
            parts.append(b"")
        elif token["set"] is not None:
            parts[-1] += _set(token["set"], negated=bool(token["not"]))
        else:
            parts[-1] += b"." if token[0] == b"?" else re.escape(token[0][-1:])
    first, *rest = parts
    # The earliest place of a middle part is always right, so atomic groups rule out exponential time.
    middle = b"".join(b"(?>.*?%b)" % part for part in rest[:-1])
    return re.compile(first + middle + (b".*" + rest[-1] if rest else b""), re.DOTALL)


def _set(members: bytes, *, negated: bool) -> bytes:
    ends = [sorted(b"".join(member)) for member in _MEMBER.findall(members)]
    ranges = b"".join(b"\\x%02x-\\x%02x" % (each[0], each[-1]) for each in ends)
    if not ranges:
        return b"." if negated else b"(?!)"
    return b"[^%b]" % ranges if negated else b"[%b]" % ranges
