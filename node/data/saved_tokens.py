"""The token table in the data directory: one file, which is taken whole or not at all.

JSON lines: a header with the format's version and the SHA-256 of the rest, then one entry a line. Without
the checksum, a flipped bit could widen a prefix, and a lost line revive a token. The header also has the
fingerprints of the cluster keys, so that a data directory brings no entries into another cluster.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from cluster.tokens.entry import Entry
from eventbus.log import Logger
from storage import system
from storage.data_dir import TOKENS_NAME, replace_file

_log = Logger("dayfly.node")

VERSION = 1

UNREADABLE = (OSError, ValueError, RecursionError, msgspec.DecodeError)


class _Header(msgspec.Struct, omit_defaults=True):
    version: int
    sha256: str = ""
    keys: list[str] = []


class SavedTokens:
    """Reads and writes the file. `keys` returns the fingerprints of the node's cluster keys."""

    def __init__(self, data_dir: Path, keys: Callable[[], list[str]] = list) -> None:
        self.path = data_dir / TOKENS_NAME
        self._decoder = msgspec.json.Decoder(Entry)
        self._keys = keys

    def read(self) -> list[Entry]:
        """Return the entries. A file that cannot be read counts as empty, and is set aside."""
        try:
            data = self.path.read_bytes()
            saved_keys, entries = self._decode(data)
        except FileNotFoundError:
            return []
        except UNREADABLE as error:
            aside = self.path.with_stem(f"{self.path.stem}-unreadable")
            with suppress(OSError):
                system.replace(self.path, aside)
            _log.error(
                "cannot read the saved tokens; they are refused until a peer has sent its table",
                path=str(self.path),
                error=str(error),
                set_aside=aside.name,
            )
            return []
        if not self._keys() or self._keys() == saved_keys:
            return entries
        return self._under_new_keys(data, saved_keys, entries)

    def _under_new_keys(self, data: bytes, saved_keys: list[str], entries: list[Entry]) -> list[Entry]:
        """Return the entries that still hold, and save them for the node's keys."""
        if saved_keys and set(saved_keys).isdisjoint(self._keys()):
            aside = self.path.with_stem(f"{self.path.stem}-other-key")
            _log.warning(
                "the saved tokens belong to another cluster key; only those that peers send are valid",
                path=str(self.path),
                set_aside=aside.name,
            )
            entries = [entry for entry in entries if entry.revoked]
            with suppress(OSError):
                replace_file(aside, data)
        with suppress(OSError):  # the journal reports a bad disk
            self.write(entries)
        return entries

    def write(self, entries: Sequence[Entry], next_keys: Sequence[str] = ()) -> None:
        """Blocks until the file is durable. Raises OSError."""
        # One call for each entry, so that this thread lets the event loop run in between.
        body = b"".join([msgspec.json.encode(entry) + b"\n" for entry in entries])
        header = msgspec.json.encode(_Header(VERSION, sha256(body).hexdigest(), [*self._keys(), *next_keys]))
        replace_file(self.path, header + b"\n" + body)

    def _decode(self, data: bytes) -> tuple[list[str], list[Entry]]:
        first, _, body = data.partition(b"\n")
        header = msgspec.json.decode(first, type=_Header)
        if header.version != VERSION:
            raise ValueError(f"its format is {header.version}, and this release reads only {VERSION}")
        if header.sha256 != sha256(body).hexdigest():
            raise ValueError("its checksum is wrong")
        return header.keys, self._decoder.decode_lines(body)
