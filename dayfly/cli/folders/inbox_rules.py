"""Which records an inbox saves, and under which paths. No I/O."""

import re
from typing import NamedTuple

from dayfly.cli.attributes import manifest_in
from dayfly.cli.folders.inbox_state import Saved
from dayfly.cli.folders.paths import path_of
from dayfly.client import FileView, ReceivedRecord
from dayfly.client.files.download import local_name
from node.inputs.names import NAME_BYTES_MAX, safe_name
from node.names.new_id import make_id, new_id
from node.names.shortened import ending_of
from validator.series import name_in

_HIDDEN = ".later/"
_ULID = re.compile(r"0[0-9a-hjkmnp-tv-z]{25}\Z")
_MESSAGE_ID = re.compile(r"[0-9A-Za-z]{12}")

# How far the time in an ntfy message id may be from that of its record. An update names an earlier message.
_ID_SPREAD_MS = 7 * 86_400_000


class Version(NamedTuple):
    """A file's record. Versions of one name sort from old to new. `wanted` is not checked yet."""

    name: str
    time_stamp: int
    digest: str
    id: str
    expires_at: int
    size: int
    sha256: str
    wanted: str
    mode: int | None = None
    mtime_ms: int | None = None

    def view(self) -> FileView:
        """Describe the file to download. Others choose what arrives, so nothing is executable."""
        mode = None if self.mode is None else self.mode & 0o666
        return FileView(
            id=self.id,
            name="",
            size=self.size,
            type="",
            sha256=self.sha256,
            time_stamp=self.time_stamp,
            expires_at=self.expires_at,
            chunks=0,
            chunks_here=0,
            mode=mode,
            mtime_ms=self.mtime_ms,
        )


def version_in(record: ReceivedRecord) -> Version | None:
    """Return the file that a record describes, or None for a text or a hidden file such as an index."""
    manifest = manifest_in(record)
    if manifest is None or record.id.startswith(_HIDDEN):
        return None
    name = name_in(record.id, record.attributes.get("series", ""))
    wanted = path_of(name, record.attributes)
    folder, slash, last = wanted.rpartition("/")
    head = None
    if wanted == name and last != manifest.name:
        head = _before_generated(last, record.time_stamp)
    if head is not None:
        # The head stays, because a token for `backups/web*` must not write `backups/db.tar`.
        # It writes `backups/webdb.tar`. Generated ids begin with `01`, so `web01*` can write `web02.tar`.
        own = local_name(safe_name(manifest.name))
        wanted = folder + slash + (own if own.startswith(head) else _fitted(head + own))
    return Version(
        name=name,
        time_stamp=record.time_stamp,
        digest=record.digest,
        id=record.id,
        expires_at=record.expires_at,
        size=manifest.size,
        sha256=manifest.sha256,
        wanted=wanted,
        mode=manifest.mode,
        mtime_ms=manifest.mtime_ms,
    )


def _before_generated(last: str, time_ms: int) -> str | None:
    """Return what precedes the generated id at the end of `last`, or None if there is no such id."""
    found = _ULID.search(last)
    if found:
        # The digits of a prefix such as `web02` also look like the start of a ULID, but not of a recent one.
        is_plausible = "01" <= found[0][:10] <= new_id(time_ms + _ID_SPREAD_MS)[:10]
        return last[: found.start()] if is_plausible or not found.start() else None
    earliest = make_id(time_ms - _ID_SPREAD_MS, 0)
    latest = make_id(time_ms + _ID_SPREAD_MS, 0)
    return "" if _MESSAGE_ID.fullmatch(last) and earliest <= last <= latest else None


def is_later(version: Version, saved: Saved) -> bool:
    return (version.time_stamp, version.digest) > (saved.time_stamp, saved.digest)


def numbered(path: str, number: int) -> str:
    """Put a number into a path: `a/b.txt` and 2 give `a/b (2).txt`. The number 1 is not shown."""
    if number == 1:
        return path
    folder, slash, last = path.rpartition("/")
    return folder + slash + _fitted(last, f" ({number})")


def _fitted(last: str, insert: str = "") -> str:
    """Put `insert` before the ending of a file name, and cut the stem so that the name fits."""
    ending = ending_of(last)
    tail = insert + ending
    stem = last.removesuffix(ending).encode()[: NAME_BYTES_MAX - len(tail)].decode(errors="ignore")
    return stem + tail
