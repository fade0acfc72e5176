"""Know which files the rows of the journal name, including the rows that are not loaded."""

from collections import Counter

from validator import Record
from validator.manifest import manifest_of


class NamedFiles:
    """A multiset of `Manifest.content` by row key. The caller serializes changes."""

    def __init__(self) -> None:
        self._by_row: dict[bytes, bytes] = {}
        self._rows = Counter[bytes]()

    def __contains__(self, content: bytes) -> bool:
        return content in self._rows

    def add(self, key: bytes, record: Record) -> None:
        """Count the file that a record names. Other records are ignored."""
        if key not in self._by_row and (manifest := manifest_of(record)) is not None:
            content = self._by_row[key] = manifest.content
            self._rows[content] += 1

    def discard(self, key: bytes) -> None:
        if (content := self._by_row.pop(key, None)) is not None:
            self._rows[content] -= 1
            if not self._rows[content]:
                del self._rows[content]
