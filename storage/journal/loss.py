"""What damage has cost a journal, until that is made up for, has expired or is dismissed.

A loss has two parts:

- Known records. Each was in a bad row, whose key has its digest. It is missing until it is stored again. If
  it was retracted meanwhile, or its whole key is destroyed, it can count as missing until it has expired.
- Unknown records, after a broken file was rewritten or beyond `KNOWN_MAX` bad rows. Only a comparison with a
  peer can end this part. A peer that links with at most half as many records is probably new, and does not
  count. A peer that was off when the records were posted does count, although it lacks them.

The *note* is a file that carries the loss across restarts. Invariants:

1. A loss is in the note before its evidence goes: the bad row, or the broken file.
2. It leaves the note only when the records that made up for it are durable.
"""

import threading
from collections.abc import Iterable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from storage import system
from storage.data_dir import replace_file
from validator import Record

# Further records count as unknown ones.
KNOWN_MAX = 1_024

_HALF_DIGEST_BYTES = 16


class _Note(msgspec.Struct):
    """The content of the note. Times are Unix milliseconds.

    Attributes:
        known: when each lost record has expired at the latest, by digest.
        unknown_until: the same for the unknown records; 0 if there are none.
        new_peers: the names of the peers that cannot have the unknown records.
    """

    known: dict[bytes, int] = {}
    unknown_until: int = 0
    new_peers: set[str] = set()
    format: int = 1


class Loss:
    """Reads the note. Only `save` writes it, and may be called from any thread.

    Args:
        until_ms: how long unknown records count as lost if the note itself is damaged.
    """

    def __init__(self, path: Path, until_ms: int) -> None:
        self._path = path
        self._note = _read(path) or _Note(unknown_until=until_ms)
        # These two are the present state. The note may still have more.
        self._missing: dict[bytes, int] = {}
        self._unknown_until = self._note.unknown_until
        # The damage may lie in the digest itself, so either half of it identifies the record.
        self._by_half: dict[bytes, bytes] = {}
        self._by_id_hash: dict[int, bytes] = {}
        self._made_up_seq = 0  # the store's sequence number when the loss last shrank
        self._lock = threading.Lock()
        self._saved = self._note  # A note is never changed, only replaced.
        for digest, end_ms in self._note.known.items():
            self._add_missing(digest, end_ms)

    # --- questions --------------------------------------------------------------------------------------

    def missing(self, wall_ms: int) -> list[bytes]:
        """Return the digests of the known records that may still live."""
        return [digest for digest, end_ms in self._missing.items() if end_ms > wall_ms]

    def has_unknown(self, wall_ms: int) -> bool:
        return self._unknown_until > wall_ms

    def lasts(self, wall_ms: int) -> bool:
        """Return whether live records are missing, or may be."""
        return self.has_unknown(wall_ms) or any(end_ms > wall_ms for end_ms in self._missing.values())

    # --- the loss grows ---------------------------------------------------------------------------------

    def add(self, digest: bytes, end_ms: int, id_hash: int | None = None) -> None:
        """Note a lost record. With the hash of its id, a record that takes that id makes up for it too."""
        if len(self._missing) >= KNOWN_MAX:
            self.add_unknown(end_ms)
            return
        self._add_missing(digest, end_ms)
        if id_hash is not None:
            self._by_id_hash[id_hash] = digest
        self._note = replace(self._note, known=self._note.known | {digest: end_ms})

    def add_unknown(self, until_ms: int) -> None:
        self._unknown_until = max(self._unknown_until, until_ms)
        self._note = replace(self._note, unknown_until=max(self._note.unknown_until, until_ms))

    def add_new_peer(self, name: str) -> None:
        """Never take this peer as proof. It will hold the same records only because it copies this node's."""
        if name not in self._note.new_peers:
            self._note = replace(self._note, new_peers=self._note.new_peers | {name})

    def _add_missing(self, digest: bytes, end_ms: int) -> None:
        self._missing[digest] = end_ms
        for half in _halves(digest):
            self._by_half[half] = digest

    # --- the loss shrinks -------------------------------------------------------------------------------

    def on_stored(self, records: Iterable[Record], seq: int) -> None:
        """Strike off what these records make up for. `seq` is the store's latest sequence number."""
        if not self._missing:
            return
        by_half = self._by_half
        for record in records:
            first, second = _halves(record.digest)
            digest = by_half.get(first) or by_half.get(second) or self._by_id_hash.get(hash(record.id))
            if digest is not None and self._missing.pop(digest, None) is not None:
                self._made_up_seq = seq

    def on_in_sync(self, peer_name: str, seq: int) -> None:
        """Note that a peer holds the same records as the store, whose latest sequence number is `seq`."""
        if peer_name not in self._note.new_peers:
            self._unknown_until = 0
            self._made_up_seq = seq

    def dismiss(self) -> None:
        self._missing.clear()
        self._unknown_until = 0
        self._note = _Note()

    def shrink_note(self, durable_seq: int, sure_ms: int) -> None:
        """Take out of the note what is made up for on the disk, or had expired at `sure_ms`."""
        if durable_seq < self._made_up_seq:
            return
        self._missing = {digest: self._missing[digest] for digest in self.missing(sure_ms)}
        if not self._missing:
            self._by_half.clear()
            self._by_id_hash.clear()
        if self.has_unknown(sure_ms):
            self._note = _Note(dict(self._missing), self._unknown_until, self._note.new_peers)
        else:
            self._note = _Note(dict(self._missing))

    # --- the file ---------------------------------------------------------------------------------------

    @property
    def is_unsaved(self) -> bool:
        return self._note != self._saved

    def save(self) -> None:
        """Make the note durable, if it has changed. Raises OSError."""
        with self._lock:
            note = self._note
            if note == self._saved:
                return
            if note == _Note():
                self._path.unlink(missing_ok=True)
                system.sync_directory(self._path.parent)
            else:
                replace_file(self._path, msgspec.json.encode(note))
            self._saved = note


def _halves(digest: bytes) -> tuple[bytes, bytes]:
    return digest[:_HALF_DIGEST_BYTES], digest[_HALF_DIGEST_BYTES:]


def _read(path: Path) -> _Note | None:
    """Return the note, which is empty if there is no file, or None if it cannot be read."""
    try:
        note = msgspec.json.decode(path.read_bytes(), type=_Note)
    except FileNotFoundError:
        return _Note()
    except OSError, ValueError, msgspec.DecodeError:
        return None
    return note if note.format == 1 and note != _Note() else None
