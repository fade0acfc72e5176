"""The checks of size, format and time. Sizes are in bytes of UTF-8."""

from collections.abc import Sequence
from dataclasses import dataclass

from validator.base import ACCEPT, Outcome, Verdict
from validator.label import CONTROL, label_error
from validator.record import Record, key_bound

# Enough for a path-like name, and short enough for tables and logs.
ID_BYTES_MAX = 256

# The limit of a message in NATS and gossipsub.
RAW_BYTES_MAX = 1024 * 1024

# Twice an Ed25519 signature in hex. More would let clients hide data in the signature.
SIGNATURE_BYTES_MAX = 256

# How far a time stamp may be ahead of our clock: the drift of an unsynchronised clock in a few weeks. Others
# allow more (Cortex 30 minutes, Farcaster 10), but a future stamp extends a record's TTL.
FUTURE_MS_MAX = 60_000


@dataclass(frozen=True, slots=True)
class SizeLimits:
    """Checks field lengths, and the format of id and label.

    Only the text may be empty (a tombstone), and only in a record without attributes.
    """

    id_bytes_max: int = ID_BYTES_MAX
    raw_bytes_max: int = RAW_BYTES_MAX
    name: str = "size"

    def check(self, record: Record, wall_ms: int) -> Verdict:
        if self._all_plain((record,)):
            return ACCEPT
        for field, limit in (
            ("id", self.id_bytes_max),
            ("raw", self.raw_bytes_max),
            ("signature", SIGNATURE_BYTES_MAX),
        ):
            text: str = getattr(record, field)
            if not text and (field != "raw" or record.label):
                return _reject("empty-field", f"{field} is empty")
            # The character count is a lower bound of the size.
            size = len(text) if text.isascii() or len(text) > limit else len(text.encode())
            if size > limit:
                return too_large(field, limit)
        if CONTROL.search(record.id):
            return _reject(
                "bad-id", "id contains a control character, such as a tab or a line break; remove it"
            )
        if record.label and (error := label_error(record.label)):
            return _reject("bad-attribute", error)
        return ACCEPT

    def all_pass(self, records: Sequence[Record], wall_ms: int) -> bool:
        return self._all_plain(records) or all(self.check(record, wall_ms) is ACCEPT for record in records)

    def _all_plain(self, records: Sequence[Record]) -> bool:
        """Return whether all records are valid and of the usual kind. Each label is checked only once.

        False means: run the full check, as for a tombstone, an id beyond ASCII or a long text beyond it.
        """
        id_bytes_max, raw_bytes_max = self.id_bytes_max, self.raw_bytes_max
        labels: set[str] = set()
        for record in records:
            id, raw, signature = record.id, record.raw, record.signature
            if not (
                0 < len(id) <= id_bytes_max
                and 0 < len(raw) <= raw_bytes_max
                and 0 < len(signature) <= SIGNATURE_BYTES_MAX
                and id.isascii()
                and id.isprintable()
                and (raw.isascii() or 4 * len(raw) <= raw_bytes_max)  # UTF-8 has up to 4 bytes a character
                and signature.isascii()
            ):
                return False
            if record.label:
                labels.add(record.label)
        return not any(map(label_error, labels))


@dataclass(frozen=True, slots=True)
class TimeWindow:
    """Ignores records that have expired or are stamped too far ahead. `ttl_ms` is the default TTL."""

    ttl_ms: int
    future_ms_max: int = FUTURE_MS_MAX
    name: str = "time"

    def check(self, record: Record, wall_ms: int) -> Verdict:
        over_ms, ahead_ms = wall_ms - record.ends_at(self.ttl_ms), record.time_stamp - wall_ms
        # IGNORE, not REJECT: clock skew is not the sender's fault.
        if over_ms >= 0:
            return Verdict(Outcome.IGNORE, "expired", f"the record expired {over_ms / 1000:.1f} s ago")
        if ahead_ms > self.future_ms_max:
            return Verdict(
                Outcome.IGNORE,
                "bad-time",
                f"time_stamp is {ahead_ms / 1000:.1f} s ahead of this node's clock; "
                f"at most {self.future_ms_max / 1000:.0f} s are allowed",
            )
        return ACCEPT

    def all_pass(self, records: Sequence[Record], wall_ms: int) -> bool:
        latest_ms = wall_ms + self.future_ms_max
        # The key of a record with its own TTL tells when it expires, but has an earlier time than its stamp.
        if any(record.time_stamp > latest_ms for record in records if record.cut_ms):
            return False
        keys = [record.key for record in records]
        begin = key_bound(wall_ms - self.ttl_ms + 1)
        end = key_bound(latest_ms + 1)
        return not keys or (begin <= min(keys) and max(keys) < end)


def too_large(field: str, bytes_max: int) -> Verdict:
    return _reject("too-large", f"{field} is too long; at most {bytes_max} bytes are allowed")


def _reject(code: str, reason: str) -> Verdict:
    return Verdict(Outcome.REJECT, code, reason)
