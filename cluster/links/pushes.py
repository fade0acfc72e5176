"""Encode one batch of records for many links, once in each form that a link needs."""

from collections.abc import Sequence
from typing import NamedTuple

from cluster.protocol.codec import compress, encode_push
from validator import Record
from validator.special import is_urgent

# A frame that must wait is compressed at once from this size on, so that the outbox holds more records. A
# shorter one is left to the outbox, which compresses it together with others.
COMPRESSED_ALONE_BYTES_MIN = 16 * 1024


class PushFrame(NamedTuple):
    data: bytes
    digests: Sequence[bytes]
    overtakes: bool


class PushFrames:
    """The frames of one of `codec.batches`. See `Push` for `origin` and `mesh`."""

    def __init__(self, records: Sequence[Record], origin: bytes, mesh: int) -> None:
        self._records = records
        self._origin = origin
        self._mesh = mesh
        self._forms: dict[tuple[bool, bool], list[PushFrame]] = {}

    def for_link(self, *, is_idle: bool, compresses: bool) -> list[PushFrame]:
        """Return one frame for an idle link. Otherwise urgent records get a frame of their own."""
        form = is_idle, compresses
        if form not in self._forms:
            parts = [(self._records, False)] if is_idle else self._by_urgency()
            frames = self._forms[form] = []
            for records, overtakes in parts:
                data = encode_push(records, self._origin, self._mesh)
                if compresses and (is_idle or len(data) >= COMPRESSED_ALONE_BYTES_MIN):
                    data = compress(data)
                frames.append(PushFrame(data, [record.digest for record in records], overtakes))
        return self._forms[form]

    def _by_urgency(self) -> list[tuple[Sequence[Record], bool]]:
        parts: dict[bool, list[Record]] = {}
        for record in self._records:
            parts.setdefault(is_urgent(record), []).append(record)
        return [(records, overtakes) for overtakes, records in parts.items()]
