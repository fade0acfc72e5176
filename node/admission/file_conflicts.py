"""Keep a file that loses its id to an earlier record, as a version of its name.

Nodes that are apart can accept two files under one id, and the earlier keeps it. Each node that holds the
later one first stores it again under another id.

- The version depends on the loser alone, so all nodes make the same record. It has the loser's time stamp and
  TTL, so it ranks and expires like the loser.
- The version enters the journal before the winner removes the loser, so a crash cannot lose both.
- Only holders do this, because they have the bytes.
- A node that retracts a file also stores a hidden tombstone, the veto, as another node may make the version
  before it learns of the retraction. A node with the veto retracts that version when it sees it. The
  tombstone of the id cannot serve for this, because it may be meant for the winner alone.
"""

from hashlib import sha256
from typing import Final, Protocol

from eventbus.log import Logger
from node.admission.hooks import GuardedHooks
from node.admission.posts import PostResult, Submission, is_reserved
from node.names.new_id import make_id
from storage import Store, StoreUnreadable
from validator import Record
from validator.label import join_label, label_error
from validator.manifest import FILE_TYPE, manifest_of
from validator.series import name_of, value_id

_log = Logger("dayfly.files")

VETO_PREFIX: Final = ".later/veto-v1/"

# Equal uploads this close together count as one, repeated after a failover. A later one may be a renewal.
REPEAT_MS: Final = 60_000


class _Admission(Protocol):
    def make_own(
        self, id: str, raw: str, label: str, time_stamp: int, wall_ms: int
    ) -> Record | Submission: ...
    def store_own(self, id: str, raw: str, label: str, time_stamp: int, wall_ms: int) -> Submission: ...
    def store_tombstone(self, text: Record, wall_ms: int) -> bool: ...


def as_version(loser: Record) -> tuple[str, str]:
    """Return the id and the attribute `series` under which a file lives on."""
    return value_id(name_of(loser), make_id(loser.time_stamp, int.from_bytes(loser.digest)))


def veto_id(retracted: Record) -> str:
    """Return the id of the veto for a retracted record; empty if it is no client's file."""
    return _veto_of(as_version(retracted)[0]) if _is_file(retracted) else ""


class FileConflicts:
    """Stores the losers of conflicts as versions."""

    def __init__(self, admission: _Admission, store: Store, hooks: GuardedHooks) -> None:
        self._admission = admission
        self._store = store
        self._hooks = hooks

    def filter_incoming(self, records: list[Record], wall_ms: int) -> list[Record]:
        """Save the files that these records from a peer will replace. Return the records to store now."""
        get = self._store.get
        left_out: list[Record] = []
        for record in records:
            if record.label and _is_file(record) and get(_veto_of(record.id), wall_ms) is not None:
                self._admission.store_tombstone(record, wall_ms)
            try:
                held = get(record.id, wall_ms)
            except StoreUnreadable:  # It is no file, because those stay in memory.
                continue
            if held is not None and self._is_lost(held, record) and not self._save(held, wall_ms):
                left_out.append(record)  # anti-entropy offers it again
        return [record for record in records if record not in left_out] if left_out else records

    def _is_lost(self, held: Record, offered: Record) -> bool:
        if offered.is_tombstone or (held.time_stamp, held.digest) <= (offered.time_stamp, offered.digest):
            return False
        is_close = held.time_stamp - offered.time_stamp <= REPEAT_MS
        return _is_file(held) and not (is_close and (held.raw, held.label) == (offered.raw, offered.label))

    def _save(self, loser: Record, wall_ms: int) -> bool:
        """Store the version. Return False if the store has no room yet, or an application postpones it."""
        id, series = as_version(loser)
        if self._store.get(_veto_of(id), wall_ms) is not None:
            return True
        attributes = loser.attributes | {"series": series}
        # Unlike `write_label`, `join_label` keeps the attributes of later releases.
        if label_error(label := join_label(attributes)):  # `series` has made it too long
            label = join_label({k: v for k, v in attributes.items() if k in ("series", "ttl", "type")})
        version = self._admission.make_own(id, loser.raw, label, loser.time_stamp, wall_ms)
        if not isinstance(version, Record):
            why = version.verdict and version.verdict.code
            _log.warning("a file has lost its id to an earlier one; send it again", id=loser.id, reason=why)
            return True
        if not self._hooks.prepare_version(loser, version):
            return False
        result = self._admission.store_own(id, loser.raw, label, loser.time_stamp, wall_ms).result
        if result is PostResult.STORED:
            _log.info(
                "an earlier file has the same id; keeping this one as a version", id=loser.id, new_id=id
            )
        return result is not PostResult.FULL


def _is_file(record: Record) -> bool:
    return FILE_TYPE in record.label and not is_reserved(record) and manifest_of(record) is not None


def _veto_of(version_id: str) -> str:
    return VETO_PREFIX + sha256(version_id.encode()).hexdigest()[:32]
