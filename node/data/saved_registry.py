"""The registry and this machine's id in the data directory."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Literal
from zlib import crc32

import msgspec
import structlog

from cluster.protocol.table_messages import RegistryEntry
from node.data.saved_table import UNREADABLE, SavedTable
from node.notify.rule import RULE
from storage.data_dir import MEMBER_NAME, REGISTRY_NAME, read_text, replace_file

_log = structlog.get_logger("dayfly.node")


class SavedRegistry(SavedTable[RegistryEntry]):
    unreadable = "cannot read the saved registry; this node knows no members until a peer has sent them"
    of_other_key = "the saved registry belongs to another cluster key; it is used again with that key"

    def __init__(self, data_dir: Path, keys: Callable[[], list[str]] = list) -> None:
        super().__init__(data_dir / REGISTRY_NAME, RegistryEntry, keys)

    def _under_new_keys(
        self, data: bytes, saved_keys: list[str], entries: list[RegistryEntry]
    ) -> list[RegistryEntry]:
        """Return the entries that hold under this node's keys, with those that a start with a wrong key, or
        without one, has set aside.
        """
        if not saved_keys:  # anybody could link with the node, and write a rule that sends its records away
            entries = [entry for entry in entries if entry.key.partition("/")[0] != RULE]
        entries = super()._under_new_keys(data, saved_keys, entries)
        for path in sorted(self.path.parent.glob(f"{self.path.stem}-other-key-*.jsonl")):
            with suppress(*UNREADABLE):  # the journal reports a bad disk
                keys, earlier = self._decode(path.read_bytes())
                if not set(keys).isdisjoint(self._keys()):
                    entries = [*entries, *earlier]
                    self.write(entries)
                    path.unlink()
        return entries

    def _other_key_path(self, saved_keys: list[str]) -> Path:
        """Return the file for entries that were saved under another key.

        Each key has its own file, so that a second wrong start does not overwrite the first one's.
        """
        return self.path.with_stem(f"{self.path.stem}-other-key-{crc32(saved_keys[0].encode()):08x}")

    def _valid_under_any_key(self, entries: list[RegistryEntry]) -> list[RegistryEntry]:
        return []


class _MemberFile(msgspec.Struct):
    version: Literal[1]
    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{16}\Z")]


def read_member_id(data_dir: Path) -> str:
    """Return an empty text if the file is missing or damaged."""
    try:
        return msgspec.json.decode(read_text(data_dir / MEMBER_NAME), type=_MemberFile).id
    except FileNotFoundError:
        return ""
    except UNREADABLE as error:
        _log.error(
            "cannot read this machine's id, so it is a new member; remove the old one with dayfly forget",
            path=str(data_dir / MEMBER_NAME),
            error=str(error),
        )
        return ""


def write_member_id(data_dir: Path, id: str) -> None:
    """Save this machine's member id. Raises OSError."""
    replace_file(data_dir / MEMBER_NAME, msgspec.json.encode(_MemberFile(1, id)) + b"\n")
