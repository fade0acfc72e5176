"""The wire format of Negentropy V1: a version byte, then ranges, each from the previous bound to its own.

The constants come from the specification: hoytech/negentropy/docs/negentropy-protocol-v1.md. Readers raise
NegentropyError for malformed input.
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import NamedTuple

NEGENTROPY_VERSION = 0x61

NEGENTROPY_VERSIONS = range(0x60, 0x70)

ID_BYTES = 32
FINGERPRINT_PAYLOAD_BYTES = 16

# A bound below every key.
START = bytes(8)

# A bound above every key.
INFINITY = b"\xff" * 8

_KEY_BYTES = 40
_TIME_INFINITY = 2**64 - 1
_VARINT_BYTES_MAX = 10
_DIGIT = 0x7F
_MORE = 0x80


class NegentropyError(ValueError):
    """The peer's message breaks the protocol."""


class Mode(IntEnum):
    SKIP = 0
    FINGERPRINT = 1
    ID_LIST = 2


class Range(NamedTuple):
    upper: bytes
    mode: Mode
    payload: bytes

    @property
    def ids(self) -> list[bytes]:
        return [self.payload[at : at + ID_BYTES] for at in range(0, len(self.payload), ID_BYTES)]


def encode_varint(number: int) -> bytes:
    # Base 128, most significant digit first.
    digits = [number & _DIGIT]
    while number := number >> 7:
        digits.append(number & _DIGIT | _MORE)
    return bytes(reversed(digits))


def separating_bound(before: bytes, after: bytes) -> bytes:
    """Return the shortest bound with `before` < bound <= `after`."""
    if before[:8] != after[:8]:
        return after[:8]
    length = 8
    while length < len(after) and before[length] == after[length]:
        length += 1
    return after[: length + 1]


def read_version(message: bytes) -> int:
    if not message or message[0] not in NEGENTROPY_VERSIONS:
        raise NegentropyError(
            f"malformed Negentropy message: it begins with {message[:1]!r}, not with a version"
        )
    return message[0]


def read_ranges(message: bytes) -> Iterator[Range]:
    """Decode lazily, so that the caller can stop early. Ranges yielded before an error are valid."""
    cursor = _Cursor(message, at=1)
    below = START
    while cursor.at < len(message):
        upper = cursor.bound()
        filled = upper.ljust(_KEY_BYTES, b"\0")
        # A range may end where it begins. The reference implementation ends some messages like this.
        if filled < below:
            raise NegentropyError(
                f"malformed Negentropy message: its ranges are in the wrong order before byte {cursor.at}"
            )
        below = filled
        mode = cursor.varint()
        if mode == Mode.SKIP:
            yield Range(upper, Mode.SKIP, b"")
        elif mode == Mode.FINGERPRINT:
            yield Range(upper, Mode.FINGERPRINT, cursor.take(FINGERPRINT_PAYLOAD_BYTES))
        elif mode == Mode.ID_LIST:
            yield Range(upper, Mode.ID_LIST, cursor.take(cursor.varint() * ID_BYTES))
        else:
            raise NegentropyError(
                f"malformed Negentropy message: unknown mode {mode} before byte {cursor.at}"
            )


class _Cursor:
    def __init__(self, message: bytes, at: int) -> None:
        self._message = message
        # Each time stamp is sent as the difference from the one before, plus one. 0 means infinity.
        self._time = 0
        self.at = at

    def take(self, length: int) -> bytes:
        start, end = self.at, self.at + length
        if end > len(self._message):
            raise NegentropyError(
                f"malformed Negentropy message: too short, {length} bytes must follow byte {start}"
            )
        self.at = end
        return self._message[start:end]

    def varint(self) -> int:
        """Read a number below 2^64. Only its shortest encoding is accepted."""
        start, number = self.at, 0
        for byte in self._message[start : start + _VARINT_BYTES_MAX]:
            self.at += 1
            number = number << 7 | byte & _DIGIT
            if number == 0 and byte & _MORE:
                break
            if not byte & _MORE and number <= _TIME_INFINITY:
                return number
        raise NegentropyError(f"malformed Negentropy message: no valid number below 2^64 at byte {start}")

    def bound(self) -> bytes:
        start, encoded_time = self.at, self.varint()
        time = self._time + encoded_time - 1 if encoded_time else _TIME_INFINITY
        if encoded_time and time >= _TIME_INFINITY:
            raise NegentropyError(f"malformed Negentropy message: the time at byte {start} is too large")
        self._time = time
        length = self.varint()
        if length > (ID_BYTES if encoded_time else 0):
            raise NegentropyError(
                f"malformed Negentropy message: the id at byte {start} is too long ({length} bytes)"
            )
        return time.to_bytes(8, "big") + self.take(length)


# A position for `RangeWriter.rewind`.
Mark = tuple[int, int, bytes | None, bytes]


class RangeWriter:
    def __init__(self) -> None:
        self._message = bytearray((NEGENTROPY_VERSION,))
        self._time = 0
        # The bound of a pending Skip. Adjacent ones are merged, and a trailing one is omitted.
        self._skip: bytes | None = None
        self._end = START

    def __len__(self) -> int:
        return len(self._message)

    @property
    def end(self) -> bytes:
        """The upper bound of the last range."""
        return self._end if self._skip is None else self._skip

    @property
    def says_something(self) -> bool:
        """Whether the message contains more than its version byte. If not, there is nothing to send."""
        return len(self._message) > 1

    def message(self) -> bytes:
        return bytes(self._message)

    def skip(self, upper: bytes) -> None:
        self._skip = upper

    def fingerprint(self, upper: bytes, fingerprint: bytes) -> None:
        self._open(upper, Mode.FINGERPRINT)
        self._message += fingerprint

    def id_list(self, upper: bytes, keys: Sequence[bytes]) -> None:
        self._open(upper, Mode.ID_LIST)
        self._message += encode_varint(len(keys))
        for key in keys:
            self._message += key[8:]

    def mark(self) -> Mark:
        return len(self._message), self._time, self._skip, self._end

    def rewind(self, mark: Mark) -> None:
        length, self._time, self._skip, self._end = mark
        del self._message[length:]

    def _open(self, upper: bytes, mode: Mode) -> None:
        if self._skip is not None:
            skipped, self._skip = self._skip, None
            self._bound(skipped)
            self._message.append(Mode.SKIP)
        self._bound(upper)
        self._message.append(mode)

    def _bound(self, bound: bytes) -> None:
        time = int.from_bytes(bound[:8], "big")
        self._message += encode_varint(0 if bound == INFINITY else time - self._time + 1)
        self._message.append(len(bound) - 8)
        self._message += bound[8:]
        self._time, self._end = time, bound
