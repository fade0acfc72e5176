"""`Client.send`: hash a file, upload it with tus, and wait for other nodes.

The file is read twice. The hashes come first, because they are signed, identify an upload to resume, and show
that the node already has the file.
"""

import base64
import hashlib
import os
import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from email.message import Message
from pathlib import Path
from typing import Literal
from urllib.parse import quote, urlencode

from msgspec.structs import replace

from dayfly.client.arguments import plain_text
from dayfly.client.cancellation import sleep
from dayfly.client.files.batches import held_line, post_batch, wait_query
from dayfly.client.http.encoding import attribute_headers, record_path
from dayfly.client.ids import default_prefix
from dayfly.client.local_file import BadFile, LocalFile
from dayfly.client.request import BadOption
from dayfly.client.series import series_path
from dayfly.client.signing import KeyFileSigner, stored_attributes
from dayfly.client.transfer import BLOCK_BYTES, STALL_S, FileProgress, FileTransfer, file_path
from node.http_client.errors import NodeRefused
from node.http_client.tus import TusUpload
from node.names.new_id import make_id, new_value_id
from node.schema.files import BatchRow, CopyView, FileView
from node.schema.reach import Reach
from node.schema.records import ReceivedRecord
from validator.folder_index import FolderView
from validator.manifest import FILE_TYPE, Manifest, parse_manifest
from validator.series import name_in, value_id

# A wait polls often at first, because a small file spreads within milliseconds.
_POLL_S_MIN = 0.02
_POLL_S_MAX = 0.1
# The node's own wait is repeated with doubling timeouts, since it misses the nodes behind a link that ends.
_FIRST_TURN_S = 2.0
# At most this many unfinished uploads are remembered on disk. The oldest are forgotten first.
_LOCATIONS_MAX = 100


def is_stale(item: ReceivedRecord | FileView, at_ms: int) -> bool:
    """Whether half of its life is over. Whoever sends at least that often never lets a file expire."""
    return item.expires_at - at_ms < at_ms - item.time_stamp


def is_same_file(held: Manifest, local: Manifest) -> bool:
    """Another mode makes a new version, because it can make a file private. Another time does not."""
    return held.sha256 == local.sha256 and (held.mode == local.mode or None in (held.mode, local.mode))


class FileMetadata:
    """The id and attributes of an upload. Raises BadOption if they are invalid."""

    def __init__(
        self,
        name: str,
        id: str | None,
        attributes: Mapping[str, str],
        ttl: str | int | None,
        key: Path | None,
        version: bool = False,
    ) -> None:
        if "type" in attributes:
            raise BadOption("a file cannot have the attribute type; give its media type with --type")
        self._signer = None if key is None else KeyFileSigner(key)
        self.attributes = stored_attributes({**attributes, "type": FILE_TYPE}, ttl)
        prefix = "" if self._signer is None else self._signer.prefix
        self.id = prefix + name if id is None else id
        if not self.id.startswith(prefix):
            raise BadOption(f"--id: with this key, an id must begin with {prefix!r}")
        # The name under which the file is versioned, or None if it is not. If there is such a name, `id` and
        # the attribute `series` can later change to those of a version.
        self.series_name = self.id if version and "series" not in attributes else None
        self._unplaced = name if id is None else None
        self.renews = False  # whether the newest version's bytes also become a new version
        self.replaces = ""  # the id of the version with other bytes that this one follows, if known

    def place(self, transfer: FileTransfer) -> None:
        """Move a default id under the token's prefix, once."""
        if self._unplaced is not None:
            prefix = default_prefix(transfer.ask, "" if self._signer is None else self._signer.prefix)
            self.id, self._unplaced = prefix + self._unplaced, None
            self.series_name = self.series_name and self.id

    @property
    def node_may_version(self) -> bool:
        return self.series_name == self.id and self._signer is None and not self.renews

    def follow(self, newest: ReceivedRecord, manifest: Manifest) -> None:
        """Become the version after `newest`, or `newest` itself if that has the same bytes and is not stale.

        The client chooses the id, because a signature covers it. It depends only on the two versions, so an
        upload resumes, and a failover stores the file once.
        """
        assert self.series_name is not None
        other = parse_manifest(newest.raw) if newest.attributes.get("type") == FILE_TYPE else None
        renews = self.renews or is_stale(newest, _now_ms())
        self.replaces = newest.id if other is None or other.sha256 != manifest.sha256 else ""
        if other is not None and is_same_file(other, manifest) and not renews:
            self.id, series = newest.id, newest.attributes.get("series", "")
        else:
            entropy = int.from_bytes(hashlib.sha256(f"{newest.digest}{manifest.sha256}".encode()).digest())
            self.id, series = value_id(self.series_name, make_id(newest.time_stamp + 1, entropy))
        self.attributes.pop("series", None)
        if series:
            self.attributes["series"] = series

    def renew_unread(self) -> None:
        """Become a new version, for a client that may not read the newest."""
        assert self.series_name is not None
        self.id, self.attributes["series"] = new_value_id(self.series_name, _now_ms())
        self.series_name = None

    def skip_id(self) -> None:
        """Leave a used-up id for another, the same in every process, so that the upload can resume."""
        assert self.series_name is not None
        number = int.from_bytes(hashlib.sha256(self.id.encode()).digest())
        self.id, self.attributes["series"] = value_id(self.series_name, make_id(number >> 128, number))

    def signature(self, manifest: Manifest) -> str | None:
        return None if self._signer is None else self._signer.sign(self.id, manifest.text(), self.attributes)

    def headers(self, manifest: Manifest) -> dict[str, str]:
        given = {name: text for name, text in self.attributes.items() if name != "type"}
        signature = self.signature(manifest)
        if signature:
            given["signature"] = signature
        digest = base64.b64encode(bytes.fromhex(manifest.sha256)).decode()
        return {**attribute_headers(given), "repr-digest": f"sha-256=:{digest}:"}


class UploadLocations:
    """The tus locations of one file's unfinished uploads, persisted in `folder` if given.

    Disk errors are ignored.
    """

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._locations: dict[str, str] = {}

    def get(self, key: str) -> str:
        """Return the location; empty if there is none."""
        if key not in self._locations and self._folder is not None:
            with suppress(OSError, ValueError), (self._folder / key).open(encoding="utf-8") as saved:
                location = saved.read(2048)
                if re.fullmatch(r"/[!-~]{1,1024}", location):  # any other text means that the file is damaged
                    self._locations[key] = quote(location)
        return self._locations.get(key, "")

    def put(self, key: str, location: str) -> None:
        self._locations[key] = location
        if self._folder is None:
            return
        with suppress(OSError):
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            (self._folder / key).write_text(location, encoding="utf-8")
            for old in sorted(self._folder.glob("*.dayfly-upload"), key=os.path.getmtime)[:-_LOCATIONS_MAX]:
                old.unlink()

    def forget(self) -> None:
        """Call when a node has the whole file."""
        while self._locations:
            key, _ = self._locations.popitem()
            if self._folder is not None:
                with suppress(OSError):
                    (self._folder / key).unlink()


@dataclass
class FileSender:
    """Uploads one file to a node. `Client.send` explains `wait` and `wait_s`."""

    transfer: FileTransfer
    file: LocalFile
    metadata: FileMetadata
    locations: UploadLocations
    wait: Literal["all"] | int | None
    wait_s: float | None
    _has_chosen: bool = False

    def attempt(self) -> FileView:
        """Upload what the node lacks, then wait for other nodes.

        The wait is part of the attempt, so if the node dies before others have the file, the next one gets
        it.
        """
        self.metadata.place(self.transfer)
        had_chosen = self._has_chosen
        try:
            self._choose_version()
            is_there = self._is_there()
        except NodeRefused as refused:
            if refused.code == "id-conflict" and had_chosen:  # the id was taken since the last attempt
                self._has_chosen = False
                return self.attempt()
            if refused.code != "forbidden":
                raise
            self._post_if_held()
            return self._put_or_renew()
        is_held = not is_there and self._post_if_held()
        tus = tus_upload(self.transfer, self.file.manifest.size)
        query = {"id": self.metadata.id} | self._mode_and_time()
        if self._needs_others():
            # The other nodes are asked to fetch the file, but the response does not wait for them.
            query |= {"wait": str(plain_text(self.wait)), "timeout": "0s"}
        path, manifest = f"/v1/uploads?{urlencode(query)}", self.file.manifest
        headers = self.metadata.headers(manifest)
        everything = repr((self.transfer.address.node, path, headers, manifest))
        key = f"{hashlib.sha256(everything.encode()).hexdigest()}.dayfly-upload"
        tus.location = self.locations.get(key)
        if not (is_there or is_held):
            if (offset := tus.offset()) is None:
                begin_upload(tus, path, manifest.name, manifest.type, headers)
                self.locations.put(key, tus.location)
            try:
                tus.finish(offset or 0, self._blocks(offset or 0))
            except NodeRefused as refused:
                if refused.code != "bad-digest" or not self.file.has_changed():
                    raise
                why = f"{manifest.name!r} changed while it was sent; send a copy that nothing writes to"
                raise NodeRefused(refused.status, refused.code, why) from None
        self.locations.forget()
        file = self.transfer.availability(self.metadata.id) if self.wait is None else self._wait_for_nodes()
        if file.sha256 != manifest.sha256:  # an earlier file from another node has just taken the id
            self._has_chosen = False
            return self.attempt()
        if is_held and self._needs_others():
            file = self._wait_for_record(file)
        return replace(file, replaces=self.metadata.replaces)

    def _post_if_held(self) -> bool:
        """Post only the record if the node holds the bytes under any name. The upload explains a refusal."""
        try:
            return self._post_record(0).status < 300
        except NodeRefused as refused:
            if refused.status in (408, 429, 503):
                raise
            return False

    def _post_record(self, wait_s: float) -> BatchRow:
        metadata = self.metadata
        manifest = self.file.manifest
        line = held_line(metadata.id, manifest, metadata.attributes)
        line = replace(line, exact=True, signature=metadata.signature(manifest))
        query = wait_query(self.transfer, self.wait if self._needs_others() else None, wait_s)
        return post_batch(self.transfer, [(line, b"")], query).files[0]

    def _wait_for_record(self, file: FileView) -> FileView:
        """Wait until the nodes have the record. Those that hold the bytes under another name may lack it."""
        reach = file.reach
        assert reach is not None
        is_enough = reach.ok >= (reach.of if self.wait == "all" else min(self.wait or 1, reach.of))
        left_s = STALL_S if self.wait_s is None else max(self.wait_s - reach.ms / 1000, 0)
        row = self._post_record(left_s if is_enough else 0)
        if row.status >= 300:
            raise NodeRefused(row.status, row.code, row.detail)
        return replace(file, reach=replace(reach, ok=min(reach.ok, row.nodes)))

    def _mode_and_time(self) -> dict[str, str]:
        mode = self.file.manifest.mode
        mtime_ms = self.file.manifest.mtime_ms
        query = {} if mode is None else {"mode": f"{mode:03o}"}
        return query if mtime_ms is None else query | {"mtime_ms": str(mtime_ms)}

    def attempt_at_once(self) -> FileView:
        """Like `attempt`, but usually in one request instead of six. For a proxy that limits batches."""
        if not self.metadata.node_may_version:
            try:
                self._choose_version()
            except NodeRefused as refused:
                if refused.code != "forbidden":
                    raise
        return self._put()

    def _put_or_renew(self) -> FileView:
        """Upload with a token that may not read, and upload again as a new version if the file is stale.

        Such a token learns the age of the newest version only from the answer to an upload.
        """
        began_ms = _now_ms()
        file = self._put()
        if self.metadata.series_name is None or not is_stale(file, began_ms):
            return file
        self.metadata.renew_unread()
        return self._put()

    def _put(self) -> FileView:
        """Upload the file in one PUT request.

        The node chooses the version, waits, and describes the file, also to a token that may not read.
        The answers of tus tell neither the times nor the reach, so this upload cannot resume.
        """
        manifest = self.file.manifest
        query = {"name": self.file.manifest.name} | self._mode_and_time()
        if self.metadata.node_may_version:
            query["version"] = "1"
        query |= wait_query(self.transfer, self.wait, self.wait_s)
        headers = self.metadata.headers(manifest)
        headers |= {"content-type": manifest.type, "content-length": str(manifest.size)}
        path = f"{file_path(self.metadata.id)}?{urlencode(query)}"
        with self.transfer.ask(
            "PUT", path, self._blocks(0), headers, checked_bytes=manifest.size
        ) as response:
            file = response.decode(FileView)
        return as_uploaded(file, self.transfer)

    def _choose_version(self) -> None:
        """Choose the id of the version to upload, and keep it for later attempts.

        If a later attempt chose again, after a newer version or a retraction, it would store the file twice.
        """
        if not self.metadata.series_name or self._has_chosen:
            return
        has_newest = True
        try:
            with self.transfer.ask("GET", series_path(self.metadata.series_name)) as response:
                self.metadata.follow(response.decode(ReceivedRecord), self.file.manifest)
        except NodeRefused as refused:
            if refused.status not in (404, 410):
                raise
            has_newest = False
        while self._is_used_up(has_newest=has_newest):
            self.metadata.skip_id()
        self._has_chosen = True

    def _is_used_up(self, *, has_newest: bool) -> bool:
        """Whether the id is retracted, or that of a version which has ended, since the name has no newest."""
        try:
            with self.transfer.ask("GET", record_path(self.metadata.id)) as response:
                response.read()
        except NodeRefused as refused:
            if refused.status not in (404, 410):
                raise
            return refused.code == "retracted"
        return not has_newest

    def _needs_others(self) -> bool:
        return self.wait not in (None, 1)

    def _is_there(self) -> bool:
        """Return whether the upload can be skipped, because the node already has the file.

        Raises NodeRefused if the node would refuse the finished upload, because another file has its id.
        """
        try:
            file = self.transfer.availability(self.metadata.id)
        except NodeRefused as refused:
            if refused.status in (404, 410):
                return False
            raise
        if file.sha256 != self.file.manifest.sha256:
            why = f"another file has the id {file.id!r}; choose another id with --id"
            raise NodeRefused(409, "id-conflict", why)
        with self.transfer.ask("GET", f"/v1/records/{quote(file.id, safe='')}") as response:
            if response.decode(ReceivedRecord).attributes != self.metadata.attributes:
                return False  # the node decides whether that is a conflict
        return not (file.ended or needs_upload(file, self._needs_others()) or self._may_be_dropped())

    def _may_be_dropped(self) -> bool:
        """Whether the index of a folder may hide the file. Posting it again then brings it back."""
        name = name_in(self.metadata.id, self.metadata.attributes.get("series", ""))
        folder = name[: name.rfind("/") + 1]
        if not folder:
            return False
        try:
            with self.transfer.ask("GET", f"/v1/folders/{quote(folder, safe='')}") as response:
                view = response.decode(FolderView)
        except NodeRefused as refused:
            if refused.status not in (400, 403):  # no folder has this name, or the token may not read it
                raise
            return False
        is_listed = any(file.id == self.metadata.id for file in view.files)
        return bool(view.unreadable) or (name in view.named and not is_listed)

    def _blocks(self, offset: int) -> Iterator[bytes]:
        name, size = self.file.manifest.name, self.file.manifest.size
        self.transfer.report(FileProgress("upload", offset, size))
        while offset < size:
            try:
                self.file.stream.seek(self.file.start + offset)
                block = self.file.stream.read(min(BLOCK_BYTES, size - offset))
            except OSError as error:  # the code that sends the blocks would blame the network
                raise BadFile(f"cannot read {name!r}: {error.strerror or error}") from error
            if not block:
                raise BadFile(f"{name!r} became shorter during the upload; send it again")
            yield block
            offset += len(block)
            self.transfer.report(FileProgress("upload", offset, size))

    def _wait_for_nodes(self) -> FileView:
        return wait_for_nodes(self.transfer, self.metadata.id, self.wait, self.wait_s, Counter[str]())


def tus_upload(transfer: FileTransfer, size: int) -> TusUpload:
    """Return an upload to the current node, which has not begun."""

    def ask(method: str, path: str, body: Iterable[bytes] | None, headers: Mapping[str, str]) -> Message:
        # After its restart, the node hashes the whole file in the request that finds the upload complete.
        with transfer.ask(method, path, body, headers, checked_bytes=size) as response:
            return response.headers

    return TusUpload(ask, size)


def begin_upload(tus: TusUpload, path: str, name: str, type: str, headers: Mapping[str, str]) -> None:
    try:
        tus.begin(path, name, type, headers)
    except NodeRefused as refused:
        if refused.subcode != "files-max":
            raise
        # tus wants 413 for a file that can never fit. Callers of `Client.send` rely on `no-room`.
        raise NodeRefused(507, "no-room", str(refused).partition(": ")[2]) from None


def as_uploaded(file: FileView, transfer: FileTransfer) -> FileView:
    """Complete a node's answer to an upload, which lists no nodes."""
    own = CopyView("", transfer.address.node.rstrip("/"), "complete", file.chunks, 0)
    reach = file.reach
    if reach and reach.isolated:  # as in `wait_for_nodes`, "all" is not this one alone
        file = replace(file, nodes_unlisted=1, reach=replace(reach, of=max(reach.of, reach.ok + 1)))
    return replace(file, nodes=[own])


def needs_upload(file: FileView, needs_others: bool) -> bool:
    """Whether a file that the node knows must be uploaded again.

    Even a complete file may need that, because only an upload makes the node ask on-demand nodes to fetch
    the file, or try an outside target again.
    """
    must_ask = needs_others and any(node.state == "on-demand" for node in file.nodes)
    failed = any(target.status >= 300 for target in file.targets)
    return file.chunks_here != file.chunks or must_ask or failed


def reach_of(file: FileView, seen: Counter[str], waited_ms: int = 0) -> Reach:
    """Count the nodes that have the file, and those that should have it.

    `seen` has the names of the nodes from earlier calls, which still count if they have left. This call adds
    the nodes that are there now.
    """
    names = [node.name for node in file.nodes if node.state != "off"]
    if sorted(names) != sorted(seen.elements()):
        seen |= Counter(names)
        left = (seen - Counter(node.name for node in file.nodes)).total()
    else:  # the usual case, for each file of a folder
        left = 0
    states = [node.state for node in file.nodes]
    of = len(names) + max(file.nodes_unlisted, left)  # the node counts a peer that it misses as unlisted
    return Reach(states.count("complete"), of, waited_ms, lost=file.nodes_lost)


def is_spreading(file: FileView) -> bool:
    """Whether a node that lacks the file may still get it."""
    pending = any(n.state not in ("complete", "no-room", "off") and not n.blocked_by for n in file.nodes)
    return pending or bool(file.nodes_unlisted)


def wait_for_nodes(
    transfer: FileTransfer,
    id: str,
    wait: Literal["all"] | int | None,
    wait_s: float | None,
    seen: Counter[str],
) -> FileView:
    """Follow the nodes that a description lists, and end with the node's own wait for all others.

    As for a post, a node that leaves during the wait still counts. See `reach_of` for `seen`.
    """
    began_s = moved_s = time.monotonic()
    chunks = 0
    while True:
        file, now_s = transfer.availability(id), time.monotonic()
        transfer.report(FileProgress("spread", file.size, file.size, file))
        if chunks != (chunks := sum(node.chunks for node in file.nodes)):
            moved_s = now_s
        reach = reach_of(file, seen, round((now_s - began_s) * 1000))
        enough = isinstance(wait, int) and reach.ok >= wait
        deadline_s = moved_s + STALL_S if wait_s is None else began_s + wait_s
        if enough or not is_spreading(file) or now_s >= deadline_s:
            break
        sleep(min(_POLL_S_MIN + (now_s - began_s) / 50, _POLL_S_MAX))
    if wait not in (None, 1):
        lacks = file.nodes_unlisted or any(node.state not in ("complete", "off") for node in file.nodes)
        left_s = None if wait_s is None else deadline_s - now_s
        reach = _with_receipt(transfer, id, reach, wait, 0.0 if enough or lacks else left_s)
    return replace(file, reach=replace(reach, ms=round((time.monotonic() - began_s) * 1000)))


def _with_receipt(
    transfer: FileTransfer, id: str, reach: Reach, wait: Literal["all"] | int | None, wait_s: float | None
) -> Reach:
    """Add the nodes that no description lists: above `--mesh-max`, all but the peers.

    Without `wait_s`, this gives up when none has completed the file for `STALL_S`.
    """
    deadline_s = time.monotonic() + (STALL_S if wait_s is None else wait_s)
    turn_s = _FIRST_TURN_S
    while told := transfer.receipt(
        id, wait_query(transfer, wait, min(turn_s, max(deadline_s - time.monotonic(), 0)))
    ):
        turn_s *= 2
        if wait_s is None and told.ok > reach.ok:
            deadline_s = time.monotonic() + STALL_S
        # A wait of no time counts only this node.
        reach = replace(reach, ok=max(reach.ok, told.ok), of=max(reach.of, told.of))
        wanted = min(wait, told.of) if isinstance(wait, int) else told.of
        if not 0 < told.ok < wanted or time.monotonic() + _POLL_S_MAX >= deadline_s:
            break
        sleep(_POLL_S_MAX)  # A node that is stopping answers at once.
    return reach


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
