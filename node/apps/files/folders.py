"""Which files belong to a folder, by its indexes and the records that the node holds. No I/O.

Each origin has one whole index for a prefix, and may have a later announcement (`FolderIndex.coming`).
There can be more while nodes catch up; then the latest counts, and the others only say what was removed.

- A name of the whole index means its newest version, so that a later upload by any client still arrives.
  Only while a later send is announced for it, it means the version of the index.
- A name that an origin has dropped is hidden, up to the versions that the origin had sent.
- What one origin lists is never hidden by another.
- A tombstone excuses a file only if it is not older than the index. An older one was meant for another file.

The rules read a `Snapshot` and never the store, so they can run in a thread. Their work grows with the
entries plus the versions, because the snapshot has read each version once.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Literal

import msgspec
from msgspec.structs import replace

from node.names.shortened import name_for
from validator import Record
from validator.folder_index import (
    INDEX_ENTRIES_MAX,
    FolderIndex,
    FolderView,
    IndexedFile,
    IndexedFolder,
    is_inside,
)
from validator.manifest import manifest_of
from validator.series import name_of


class StoredIndex(msgspec.Struct, frozen=True):
    """The bytes of an index's hidden file. The field names are a wire and disk format.

    Attributes:
        sent_ms: orders the indexes. It stays when an index is rewritten.
        removed: for each name that earlier indexes had, the time stamp up to which its versions are hidden.
    """

    version: Literal[1]
    prefix: str
    sent_ms: int
    index: FolderIndex
    removed: dict[str, int]

    def without(self, prefix: str) -> StoredIndex:
        """Return the index without all that is below `prefix`."""
        index = self.index
        below = prefix.removeprefix(self.prefix)
        rest = replace(
            index,
            files=[file for file in index.files if not file.path.startswith(below)],
            folders=[folder for folder in index.folders if not f"{folder.path}/".startswith(below)],
            left_out=[path for path in index.left_out if not f"{path}/".startswith(below)],
            special=[path for path in index.special if not path.startswith(below)],
            coming=[path for path in index.coming if not path.startswith(below)],
        )
        removed = {name: ms for name, ms in self.removed.items() if not is_inside(name, prefix)}
        return replace(self, index=rest, removed=removed)


@dataclass(slots=True)
class Versions:
    """A summary of the living versions of one name.

    Attributes:
        newest: the current value; None if a delete has followed it.
        oldest_ms: the earliest time stamp.
        ends_ms: when the last of them expires.
        by_sha256: the newest version with these bytes.
    """

    newest: Record | None
    oldest_ms: int
    ends_ms: int = 0
    by_sha256: dict[str, Record] = field(default_factory=dict[str, Record])

    def add(self, version: Record, ends_ms: int) -> None:
        """Count a version. Call this for the newest first."""
        self.oldest_ms = min(self.oldest_ms, version.time_stamp)
        self.ends_ms = max(self.ends_ms, ends_ms)
        manifest = manifest_of(version)
        if manifest is not None:
            self.by_sha256.setdefault(manifest.sha256, version)


@dataclass
class Snapshot:
    """What a node holds under the ids and names of some indexes.

    Attributes:
        records: the living records, by the id of an entry.
        retracted_ms: the time stamps of tombstones, by id.
        versions: by name, for the names that have any.
        ended: the names that have only superseded versions, because the latest is gone.
    """

    records: dict[str, Record] = field(default_factory=dict[str, Record])
    retracted_ms: dict[str, int] = field(default_factory=dict[str, int])
    versions: dict[str, Versions] = field(default_factory=dict[str, Versions])
    ended: set[str] = field(default_factory=set[str])

    def name(self, prefix: str, file: IndexedFile) -> str:
        """Return the name of an entry: that of its record, or else its path."""
        record = self.records.get(file.id)
        if record is not None and is_inside(name_of(record), prefix):
            return name_of(record)
        return prefix + file.path

    def sent(self, name: str, file: IndexedFile) -> Record | None:
        """Return the newest version with the bytes of an entry. It may have another id than the entry."""
        versions = self.versions.get(name)
        return None if versions is None else versions.by_sha256.get(file.sha256)

    def newest(self, name: str) -> Record | None:
        versions = self.versions.get(name)
        return None if versions is None else versions.newest

    def ends_ms(self, names: Iterable[str]) -> int:
        """Return when the last version of these names expires, or 0 if they have none."""
        return max((self.versions[name].ends_ms for name in names if name in self.versions), default=0)

    def is_retracted_since(self, id: str, time_ms: int) -> bool:
        return id in self.retracted_ms and self.retracted_ms[id] >= time_ms


def successor(
    prefix: str, index: FolderIndex, earlier: Sequence[StoredIndex], snapshot: Snapshot, wall_ms: int
) -> StoredIndex:
    """Return what takes the place of the `earlier` indexes of the same prefix and origin."""
    sent_ms = max([wall_ms, *(each.sent_ms + 1 for each in earlier)])
    if index.coming:
        coming = {*index.coming, *(path for each in earlier for path in each.index.coming)}
        return StoredIndex(1, prefix, sent_ms, replace(index, coming=sorted(coming)), {})
    removed = _sent_until(earlier, snapshot, sent_ms)
    for file in index.files:
        removed.pop(snapshot.name(prefix, file), None)
    for path in index.left_out:
        removed.pop(prefix + path, None)
    living = [
        (name, until_ms)
        for name, until_ms in removed.items()
        if name in snapshot.versions and snapshot.versions[name].oldest_ms <= until_ms
    ]
    return StoredIndex(1, prefix, sent_ms, index, dict(sorted(living)))


def needed_until(stored: StoredIndex, snapshot: Snapshot, usual_ms: int) -> int:
    """Return when the last file ends that the index lists or hides. Unknown files end at `usual_ms`."""
    names = [*stored.removed, *(stored.prefix + path for path in stored.index.left_out)]
    ends_ms = 0 if stored.index.files else usual_ms
    for file in stored.index.files:
        name = snapshot.name(stored.prefix, file)
        names.append(name)
        if snapshot.sent(name, file) is None:
            ends_ms = usual_ms
    return max(ends_ms, snapshot.ends_ms(names))


def announced_until(stored: StoredIndex, snapshot: Snapshot, ttl_ms: int) -> int:
    """Return when the last file ends that an announcement names, or 0 if there is none.

    A send that still runs repeats its announcement. So a file that comes more than the cluster's `ttl_ms`
    later is no part of it, and cannot keep the folder unfinished for ever.
    """
    ends_ms = snapshot.ends_ms(name_for(stored.prefix + path) for path in stored.index.coming)
    return min(ends_ms, stored.sent_ms + 2 * ttl_ms)


def _sent_until(indexes: Iterable[StoredIndex], snapshot: Snapshot, now_ms: int) -> dict[str, int]:
    """Return each name of these indexes, with the time stamp up to which its versions are theirs."""
    until = dict[str, int]()
    for stored in indexes:
        found = [*stored.removed.items()]
        found += [(stored.prefix + path, now_ms) for path in stored.index.coming]
        found += [(stored.prefix + path, stored.sent_ms) for path in stored.index.left_out]
        for file in stored.index.files:
            name = snapshot.name(stored.prefix, file)
            version = snapshot.sent(name, file)
            found.append((name, max(stored.sent_ms, version.time_stamp if version else 0)))
        for name, until_ms in found:
            until[name] = max(until_ms, until.get(name, 0))
    return until


class Resolver:
    """Builds the view of `prefix` for a client that `may_read` some names."""

    def __init__(self, prefix: str, snapshot: Snapshot, may_read: Callable[[str], bool]) -> None:
        self._prefix = prefix
        self._snapshot = snapshot
        self._may_read = may_read
        self._view = FolderView(1)
        # By path. A version that an index describes wins over one that has only followed it.
        self._described: dict[str, IndexedFile] = {}
        self._followed: dict[str, IndexedFile] = {}
        self._folders: dict[str, IndexedFolder] = {}
        # The number of first sends that have not finished, by prefix.
        self._partial = Counter[str]()
        # The names that an index without files hides, with its prefix.
        self._emptied: dict[str, str] = {}
        self._shown_names = set[str]()

    def resolve(self, indexes: Iterable[StoredIndex]) -> FolderView:
        by_origin = dict[tuple[str, str], list[StoredIndex]]()
        for stored in sorted(indexes, key=lambda each: each.sent_ms):
            by_origin.setdefault((stored.prefix, stored.index.origin), []).append(stored)
        for history in sorted(by_origin.values(), key=lambda each: each[-1].sent_ms):
            self._add_origin(history)
        view = self._view
        files = self._followed | self._described
        view.files = [*files.values()]
        view.folders = [*self._folders.values()]
        view.partial = [*self._partial.elements()]
        # Clients refuse a view that is larger than an index, and this many paths make the point.
        missing = (path for path in view.missing if path not in files)
        view.missing = _sorted_once(islice(missing, INDEX_ENTRIES_MAX))
        view.left_out = _sorted_once(path for path in view.left_out if path not in self._described)
        view.named = _sorted_once(filter(self._is_visible, view.named))
        view.emptied = _sorted_once(
            prefix
            for name, prefix in self._emptied.items()
            if name not in self._shown_names and self._is_visible(name)
        )
        return view

    def _is_visible(self, name: str) -> bool:
        return is_inside(name, self._prefix) and self._may_read(name)

    def _below(self, stored: StoredIndex, paths: Iterable[str]) -> Iterator[str]:
        """Yield the paths that the client asked for and may read, relative to its prefix."""
        for path in paths:
            name = stored.prefix + path
            if name.startswith(self._prefix) and self._may_read(name):
                yield name.removeprefix(self._prefix)

    def _add_origin(self, history: list[StoredIndex]) -> None:
        """Add the indexes of one origin and prefix. `history` has the oldest first."""
        last = history[-1]
        at = max((n for n, each in enumerate(history) if not each.index.coming), default=-1)
        coming = dict.fromkeys(path for each in history[at + 1 :] for path in each.index.coming)
        announced = [*self._below(last, coming)]
        if announced:
            self._view.unfinished.append(last.prefix)
        if at < 0:
            self._add_first_send(last, announced)
            return
        whole = history[at]
        # The folder may have been moved, or sent from another machine, after a send broke off.
        del self._partial[whole.prefix]
        self._hide(whole, _sent_until(history[:at], self._snapshot, whole.sent_ms) | whole.removed)
        self._view.named += [self._prefix + path for path in announced]
        self._view.left_out += self._below(whole, whole.index.left_out)
        self._view.special += self._below(whole, whole.index.special)
        for folder in whole.index.folders:
            for path in self._below(whole, [f"{folder.path}/" if folder.path else ""]):
                self._folders[path] = replace(folder, path=path.removesuffix("/"))
        for file in whole.index.files:
            for path in self._below(whole, [file.path]):
                self._add_file(whole, file, path, is_coming=file.path in coming)

    def _add_first_send(self, announcement: StoredIndex, paths: list[str]) -> None:
        if paths:
            self._partial[announcement.prefix] += 1
        for path in paths:
            name = self._prefix + path
            is_retracted = self._snapshot.is_retracted_since(name, announcement.sent_ms)
            if self._snapshot.newest(name) is None and not is_retracted:
                self._view.missing.append(path)

    def _hide(self, whole: StoredIndex, dropped: dict[str, int]) -> None:
        for name, until_ms in dropped.items():
            newest = self._snapshot.newest(name)
            if newest is not None and newest.time_stamp <= until_ms:
                self._view.named.append(name)
                if not whole.index.files:
                    self._emptied[name] = whole.prefix

    def _add_file(self, whole: StoredIndex, file: IndexedFile, path: str, *, is_coming: bool) -> None:
        snapshot = self._snapshot
        name = snapshot.name(whole.prefix, file)
        if not self._is_visible(name):
            return
        sent = snapshot.sent(name, file)
        newest = sent if is_coming else snapshot.newest(name)
        is_followed = newest is not None and newest.time_stamp > whole.sent_ms
        if sent is None and not is_followed:
            if not snapshot.is_retracted_since(file.id, whole.sent_ms):
                self._view.missing.append(path)
                self._view.named.append(name)
            return
        if newest is None and name in snapshot.ended:
            self._view.missing.append(path)
            self._view.named.append(name)
        if newest is None or not is_inside(newest.id, self._prefix):
            return  # It was deleted, or has ended.
        manifest = manifest_of(newest)
        if manifest is None:
            return  # A text has taken the name.
        self._view.named.append(name)
        self._shown_names.add(name)
        if manifest.sha256 == file.sha256:
            self._described[path] = replace(file, path=path, id=newest.id, size=manifest.size)
        else:
            # Without a mode of its own, a new version of a private file stays private.
            mode = file.mode if manifest.mode is None else manifest.mode
            self._followed[path] = IndexedFile(
                path, newest.id, manifest.size, manifest.sha256, mode, manifest.mtime_ms
            )


def _sorted_once(texts: Iterable[str]) -> list[str]:
    """Sort without duplicates. A set would lose the order that is there, and a long sort holds the GIL."""
    return sorted(dict.fromkeys(texts))
