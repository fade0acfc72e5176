"""The token table in the data directory."""

from collections.abc import Callable
from pathlib import Path

from cluster.tokens.entry import Entry
from node.data.saved_table import SavedTable
from storage.data_dir import TOKENS_NAME


class SavedTokens(SavedTable[Entry]):
    unreadable = "cannot read the saved tokens; they are refused until a peer has sent its table"
    of_other_key = "the saved tokens belong to another cluster key; only those that peers send are valid"

    def __init__(self, data_dir: Path, keys: Callable[[], list[str]] = list) -> None:
        super().__init__(data_dir / TOKENS_NAME, Entry, keys)

    def _under_new_keys(self, data: bytes, saved_keys: list[str], entries: list[Entry]) -> list[Entry]:
        return super()._under_new_keys(data, saved_keys, entries) if self._keys() else entries

    def _valid_under_any_key(self, entries: list[Entry]) -> list[Entry]:
        return [entry for entry in entries if entry.revoked]
