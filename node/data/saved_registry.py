"""The registry and this machine's id in the data directory."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from cluster.protocol.table_messages import RegistryEntry
from node.data.saved_table import UNREADABLE, SavedTable
from storage.data_dir import MEMBER_NAME, REGISTRY_NAME, read_text, replace_file


class SavedRegistry(SavedTable[RegistryEntry]):
    unreadable = "cannot read the saved registry; this node knows no members until a peer has sent them"
    of_other_key = "the saved registry belongs to another cluster key; it is used again with that key"

    def __init__(self, data_dir: Path, keys: Callable[[], list[str]] = list) -> None:
        super().__init__(data_dir / REGISTRY_NAME, RegistryEntry, keys)

    def _under_new_keys(
        self, data: bytes, saved_keys: list[str], entries: list[RegistryEntry]
    ) -> list[RegistryEntry]:
        """Also bring back what a start with a wrong key, or without one, has set aside."""
        earlier: list[RegistryEntry] = []
        with suppress(*UNREADABLE):
            keys, aside = self._decode(self._other_key_path.read_bytes())
            earlier = [] if set(keys).isdisjoint(self._keys()) else aside
        entries = super()._under_new_keys(data, saved_keys, entries) + earlier
        if earlier:
            with suppress(OSError):  # the journal reports a bad disk
                self.write(entries)
        return entries

    def _valid_under_any_key(self, entries: list[RegistryEntry]) -> list[RegistryEntry]:
        return []


class _MemberFile(msgspec.Struct):
    version: Literal[1]
    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{16}\Z")]


def read_member_id(data_dir: Path) -> str:
    """Return an empty text if the file is missing or damaged."""
    try:
        return msgspec.json.decode(read_text(data_dir / MEMBER_NAME), type=_MemberFile).id
    except UNREADABLE:
        return ""


def write_member_id(data_dir: Path, id: str) -> None:
    """Raises OSError."""
    replace_file(data_dir / MEMBER_NAME, msgspec.json.encode(_MemberFile(1, id)) + b"\n")
