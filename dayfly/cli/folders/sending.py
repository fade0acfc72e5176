"""`dayfly send DIR`: hash all files, upload those that the node lacks, then wait once for the other nodes."""

import os
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from msgspec.structs import replace

from dayfly.cli.attributes import manifest_in
from dayfly.cli.folders.batch import Batch, count_files
from dayfly.cli.folders.newest import newest_files
from dayfly.cli.folders.walk import check_name, open_regular, stamp, walk
from dayfly.cli.records import now_ms
from dayfly.cli.table import byte_size
from node.client import BadOption, Client, FileView, NodeRefused, ReceivedRecord
from node.client.request import RESPONSE_TIMEOUT_S
from node.client.transfer import STALL_S, FileTransfer, OnFileProgress
from node.client.upload import (
    BadFile,
    FileMetadata,
    FileSender,
    LocalFile,
    UploadLocations,
    is_stale,
    needs_upload,
    reach_of,
    read_file,
    sent_name,
    wait_for_nodes,
)
from node.reach import Reach
from validator.manifest import CHUNK_BYTES, Manifest

Result = Literal["sent", "renewed", "unchanged"]

# Refusals after which the next file may still be accepted. Any other ends the command.
_OF_ONE_FILE = ("bad-digest", "bad-id", "id-conflict", "not-found", "retracted")

_CHANGED = "it changed while it was read; send the folder again"


@dataclass
class Outcome:
    """What became of a folder.

    Attributes:
        files: by name, those that the node holds now.
        problems: why a path was not sent.
        returned: the names that had been retracted.
        orphans: the names on the nodes that are no longer in the folder.
        stop: the error that ended the work early.
    """

    prefix: str = ""
    count: int = 0
    files: dict[str, tuple[Result, FileView]] = field(default_factory=dict[str, tuple[Result, FileView]])
    problems: dict[Path, str] = field(default_factory=dict[Path, str])
    returned: list[str] = field(default_factory=list[str])
    orphans: list[str] = field(default_factory=list[str])
    stop: BaseException | None = None


class FolderSender:
    """`options` are those of the command."""

    def __init__(
        self, client: Client, root: Path, options: Mapping[str, Any], resume_dir: Path | None
    ) -> None:
        self._client, self._root, self._options, self._resume_dir = client, root, options, resume_dir
        self._outcome = Outcome()
        self._paths: dict[str, Path] = {}
        self._read: dict[str, tuple[Manifest, tuple[int, ...]]] = {}
        self._known: dict[str, ReceivedRecord] = {}
        self._listed: dict[str, FileView] = {}
        self._may_read = True
        self._seen = Counter[str]()
        self._deadline_s: float | None = None

    def send(self, draw: OnFileProgress | None) -> Outcome:
        """Raises the client's errors only before the first upload. Later ones are in the outcome."""
        outcome = self._outcome
        outcome.prefix = self._prefix()
        tree = walk(self._root, outcome.prefix)
        self._paths = {name: path for name, (path, _) in sorted(tree.files.items())}
        outcome.problems, outcome.count = tree.left_out, len(tree.files)
        node = self._describe_node()
        self._check_count(node, outcome.count)  # before the hours that it takes to hash a whole disk
        sizes = {name: tree.files[name][1] for name in self._paths}
        for name, result in Batch("read", sizes, draw).run(self._hash, workers=1):
            if isinstance(result, Exception):
                self._note(name, result)
        self._list()
        self._check_room(node)
        try:
            self._upload_all(draw)
            self._wait_all(draw)
        except BaseException as error:
            outcome.stop = error
        return outcome

    def _prefix(self) -> str:
        name = self._options["name"] or os.path.basename(os.path.abspath(self._root))
        name, given = name.rstrip("/"), self._options["prefix"]
        if not name:
            raise BadOption(f"{self._root} has no name; give one with --name")
        try:
            check_name(f"{given or ''}{name}")
        except OSError as error:
            why = f"{error.strerror}; change --name or --prefix"
            raise BadOption(f"cannot send a folder as {(given or '') + name!r}: {why}") from None
        if given is not None:
            return f"{self._metadata(given + name).id}/"
        probe, transfer = FileMetadata("", None, {}, None, self._options["key_file"]), self._transfer()
        transfer.retry(lambda: probe.place(transfer))
        return f"{self._metadata(probe.id + name).id}/"

    def _transfer(self, on_progress: OnFileProgress | None = None) -> FileTransfer:
        return FileTransfer(self._client.addresses, RESPONSE_TIMEOUT_S, on_progress)

    def _metadata(self, name: str) -> FileMetadata:
        options = self._options
        return FileMetadata(name, name, options["attributes"], options["ttl"], options["key_file"], True)

    def _note(self, name: str, error: Exception) -> None:
        """Record the problem of one file, or raise it if it is one of all."""
        if isinstance(error, OSError):
            why = error.strerror or str(error)
        elif isinstance(error, NodeRefused) and error.code == "bad-digest":
            why = _CHANGED
        elif isinstance(error, BadFile) or (isinstance(error, NodeRefused) and error.code in _OF_ONE_FILE):
            why = str(error)
        else:
            raise error
        self._outcome.problems[self._paths[name]] = why
        self._outcome.files.pop(name, None)

    def _hash(self, name: str, move: OnFileProgress) -> None:
        type, signed = self._options["type"], self._options["key_file"] is not None
        with open_regular(self._paths[name]) as stream:
            before = stamp(stream)
            with read_file(stream, sent_name(name), type, self._transfer(move), signed) as file:
                if stamp(stream) != before:
                    raise BadFile(_CHANGED)
                self._read[name] = file.manifest, before

    def _list(self) -> None:
        prefix = self._outcome.prefix
        try:
            self._client.get(prefix)  # a listing only leaves out what the token may not read
            self._known = newest_files(self._client, prefix)
        except NodeRefused as refused:
            if refused.code != "forbidden":
                raise
            self._may_read = False
        self._outcome.orphans = [
            name
            for name in self._known
            if name not in self._paths and not os.path.lexists(self._root / name.removeprefix(prefix))
        ]

    def _plan(self, name: str) -> Result:
        record = self._known.get(name)
        manifest = None if record is None else manifest_in(record)
        if record is None or manifest is None or manifest.sha256 != self._read[name][0].sha256:
            return "sent"
        attributes = {key: text for key, text in record.attributes.items() if key != "series"}
        if attributes != self._metadata(name).attributes:
            return "sent"
        return "renewed" if is_stale(record, now_ms()) else "unchanged"

    def _describe_node(self) -> dict[str, Any]:
        """Empty if the limits are not known. Of several nodes, another may have more room."""
        with suppress(NodeRefused):
            node = self._client.show("/v1/node") if len(self._client.addresses) == 1 else {}
            if "files" in node and "files" in node.get("limits", {}) and node["files"]["mode"] != "off":
                return node
        return {}

    def _check_count(self, node: dict[str, Any], count: int, held: int = 0) -> None:
        if node and count + held > (most := node["limits"]["files"]["files_max"]):
            why = f"a node holds at most {most:,}" + f", and this one has {held:,}" * bool(held)
            advice = "pack them: tar c FOLDER | dayfly send --name FOLDER.tar"
            raise NodeRefused(
                507, "no-room", f"{self._root} has {count_files(count)} to send; {why}; {advice}"
            )

    def _check_room(self, node: dict[str, Any]) -> None:
        """Refuse what cannot fit. The bytes in use prove nothing: they include uploads that will resume."""
        if not node:
            return
        if self._may_read and (count := sum(self._plan(name) != "unchanged" for name in self._read)):
            self._check_count(node, count, sum(node["files"]["states"].values()) - node["files"]["no_source"])
        size = sum({manifest.sha256: manifest.size for manifest, _ in self._read.values()}.values())
        if size > (most := node["files"]["bytes_max"]):
            why = f"{self._root} has {byte_size(size)}, and the node's --files-max is {byte_size(most)}"
            raise NodeRefused(507, "no-room", f"{why}; raise it, or send less")

    def _availabilities(self) -> dict[str, FileView]:
        """One request instead of one for each file. Those that it lacks are asked for one by one."""
        transfer = self._transfer()
        return transfer.retry(lambda: transfer.availabilities(self._outcome.prefix))

    def _upload_all(self, draw: OnFileProgress | None) -> None:
        self._listed = self._availabilities() if self._known else {}
        sizes = {name: manifest.size for name, (manifest, _) in self._read.items()}
        for name, result in Batch("upload", sizes, draw).run(self._upload):
            if isinstance(result, Exception):
                self._note(name, result)
                continue
            self._outcome.files[name] = result
            if self._may_read and name not in self._known and self._follows_retraction(name, result[1]):
                self._outcome.returned.append(name)

    def _follows_retraction(self, name: str, file: FileView) -> bool:
        return file.id != name and len([*self._client.history(name)]) == 1

    def _upload(self, name: str, move: OnFileProgress) -> tuple[Result, FileView]:
        plan = self._plan(name)
        if plan == "unchanged" and (file := self._held(self._known[name].id)):
            return plan, file
        metadata = self._metadata(name)
        metadata.renews = plan != "unchanged" and name in self._known
        file = self._store(name, metadata, move)
        if plan == "renewed" and file.id == self._known[name].id:
            raise BadFile("it expires soon, and only a node of a later release can renew it")
        if not self._may_read and is_stale(file, now_ms()):
            plan, metadata = "renewed", self._metadata(name)
            metadata.renew_unread()
            file = self._store(name, metadata, move)
        return "sent" if plan == "unchanged" else plan, file

    def _held(self, id: str) -> FileView | None:
        """None if the file has to be uploaded again."""
        transfer = self._transfer()
        try:
            file = self._listed.get(id) or transfer.retry(lambda: transfer.availability(id))
        except NodeRefused as refused:
            if refused.status not in (404, 410):
                raise
            return None
        return None if needs_upload(file, self._options["wait"] != 1) else file

    def _store(self, name: str, metadata: FileMetadata, move: OnFileProgress) -> FileView:
        (manifest, hashed), transfer = self._read[name], self._transfer(move)
        # Only the response to an upload tells a token that may not read how far the file has come.
        wait_s = 0.0 if self._may_read else self._left_s()
        with open_regular(self._paths[name]) as stream:
            file = LocalFile(stream, 0, manifest)
            if stamp(stream) != hashed and (
                stream.seek(0, os.SEEK_END) != manifest.size or file.has_changed()
            ):
                raise BadFile(_CHANGED)
            locations, wait = UploadLocations(self._resume_dir), self._options["wait"]
            sender = FileSender(transfer, file, metadata, locations, wait, wait_s)
            began_s = time.monotonic()
            stored = transfer.retry(sender.attempt if manifest.size > CHUNK_BYTES else sender.attempt_at_once)
            if stream.seek(0, os.SEEK_END) != manifest.size:
                raise BadFile("it grew while it was read, and the nodes have its beginning; send it again")
        if not self._may_read:
            self._give_up_if_stalled(stored, began_s)
        return stored

    def _wait_all(self, draw: OnFileProgress | None) -> None:
        files = self._outcome.files
        sizes = {name: file.size for name, (_, file) in files.items() if self._may_read}
        self._listed = self._availabilities() if sizes else {}
        for _, file in files.values():  # a node that has left since then still counts
            self._seen |= Counter(node.name for node in file.nodes if node.name and node.state != "off")
        for name, result in Batch("spread", sizes, draw).run(self._wait, workers=1):
            if isinstance(result, Exception):
                self._note(name, result)
            else:
                files[name] = files[name][0], result

    def _wait(self, name: str, move: OnFileProgress) -> FileView:
        id, transfer = self._outcome.files[name][1].id, self._transfer(move)
        if (file := self._listed.get(id)) and self._is_enough(reach := reach_of(file, self._seen)):
            return replace(file, reach=reach)
        wait = self._options["wait"]
        while True:
            began_s = time.monotonic()
            file = transfer.retry(lambda: wait_for_nodes(transfer, id, wait, self._left_s(), self._seen))
            if not (self._has_stalled(file, began_s) and self._waits_its_turn(file)):
                self._give_up_if_stalled(file, began_s)
                return file

    def _waits_its_turn(self, file: FileView) -> bool:
        """Whether the nodes that lack it have fetched other files of the folder since the last listing."""
        late = {node.name for node in file.nodes if node.state != "complete"}

        def chunks() -> int:
            return sum(n.chunks for other in self._listed.values() for n in other.nodes if n.name in late)

        before, self._listed = chunks(), self._availabilities()
        return chunks() > before

    def _left_s(self) -> float | None:
        """`--timeout` is for the whole folder, and begins with the first wait."""
        if self._deadline_s is None and self._options["wait_s"] is not None:
            self._deadline_s = time.monotonic() + self._options["wait_s"]
        return None if self._deadline_s is None else max(self._deadline_s - time.monotonic(), 0)

    def _give_up_if_stalled(self, file: FileView, began_s: float) -> None:
        """A node that hangs costs one wait, not one for each file."""
        if self._has_stalled(file, began_s):
            self._deadline_s = time.monotonic()

    def _has_stalled(self, file: FileView, began_s: float) -> bool:
        assert file.reach is not None
        waited = self._deadline_s is None and time.monotonic() - began_s >= STALL_S
        return waited and not self._is_enough(file.reach)

    def _is_enough(self, reach: Reach) -> bool:
        wanted: int = reach.of if self._options["wait"] == "all" else self._options["wait"]
        return reach.ok >= wanted
