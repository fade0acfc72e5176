"""Find what belongs to a folder on the nodes: what its indexes list, and the files that none has named."""

from dataclasses import dataclass, field

from dayfly.cli.attributes import manifest_in
from dayfly.cli.folders.newest import newest_files
from dayfly.cli.folders.paths import path_of, spellings, unmarked
from dayfly.client import Client, NodeRefused, ReceivedRecord
from dayfly.client.files.folders import read_folder
from validator.folder_index import KEPT_BYTES, FolderView, IndexedFile, IndexedFolder

_MISSING = "it has expired, has not arrived, or was lost to an earlier retraction; send the folder again"


@dataclass
class Contents:
    """What belongs to a folder. Paths are relative to `prefix`, and not yet checked against a disk.

    Attributes:
        files: by path, sorted.
        problems: why a path that belongs to the folder is not among `files`.
    """

    prefix: str
    files: dict[str, IndexedFile] = field(default_factory=dict[str, IndexedFile])
    folders: list[IndexedFolder] = field(default_factory=list[IndexedFolder])
    problems: dict[str, str] = field(default_factory=dict[str, str])
    warnings: list[str] = field(default_factory=list[str])


def find_contents(client: Client, typed: str) -> Contents | None:
    """Return what belongs to a folder, however its letters are composed, or None. Raises BadIndex."""
    for prefix in spellings(typed):
        # In this order, a send that begins in between has announced every file that the listing has of it.
        records = newest_files(client, _kept(prefix))
        warnings = list[str]()
        try:
            view = read_folder(client, prefix)
        except NodeRefused as refused:
            if refused.code != "files-off":
                raise
            view = FolderView(1)
            warnings.append("this node keeps no files, so it cannot tell whether the folder is whole")
        contents = combine(prefix, records, view)
        if contents.files or contents.folders or contents.problems:
            contents.warnings += warnings
            return contents
    return None


def _kept(prefix: str) -> str:
    """Return a beginning of `prefix` that even the shortened names of long paths have."""
    return prefix.encode()[:KEPT_BYTES].decode(errors="ignore")


def combine(prefix: str, records: dict[str, ReceivedRecord], view: FolderView) -> Contents:
    """Merge the view with the files that no index names. `records` has the newest file of each name."""
    files = dict[str, IndexedFile]()
    named = {*view.named}
    for name, record in records.items():
        path = path_of(name, record.attributes)
        m = manifest_in(record)
        if m and name not in named and path.startswith(unmarked(prefix)):
            path = path.removeprefix(unmarked(prefix))
            if path in files:  # the names differ only in direction marks
                path = name.removeprefix(prefix)
            files[path] = IndexedFile(path, record.id, m.size, m.sha256, m.mode, m.mtime_ms)
    files |= {file.path: file for file in view.files}
    contents = Contents(prefix, dict(sorted(files.items())), sorted(view.folders, key=lambda f: f.path))
    for path in view.left_out:
        contents.problems[path] = "its sender could not send it"
        if path in files:
            contents.problems[path] += ", so this is an earlier version"
    for path in sorted({*view.special} - files.keys()):
        contents.warnings.append(f"{prefix}{path} is a link, device, pipe or socket, and was not sent")
    for path in view.missing:
        if path not in files:
            contents.problems[path] = _MISSING
    for other in view.emptied:
        contents.warnings.append(
            f"the latest send of {other} had no files, and hides earlier ones that the nodes still hold;"
            " if its disk was not mounted, send it again, or find them with dayfly list --files"
        )
    for other in view.unreadable:
        contents.problems[""] = (
            f"no linked node has the index of {other}, so files may be missing or outdated"
        )
    for other in view.unfinished:
        if other in view.partial:
            path = other.removeprefix(prefix) if other.startswith(prefix) else ""
            contents.problems[path] = "its first send has not finished"
        else:
            contents.warnings.append(f"the latest send of {other} has not finished")
    _settle_conflicts(contents, {record.id: record.time_stamp for record in records.values()})
    return contents


def _settle_conflicts(contents: Contents, sent_ms: dict[str, int]) -> None:
    """Where one path is both a file and a folder, keep what was sent last."""
    files = contents.files
    below = dict[str, list[str]]()
    for path in files:
        parent = path
        while parent := parent.rpartition("/")[0]:
            if parent in files:
                below.setdefault(parent, []).append(path)
    times = {path: sent_ms.get(file.id, 0) for path, file in files.items()}
    for parent, paths in sorted(below.items()):
        is_file = times[parent] > max(times[path] for path in paths)
        for path in paths if is_file else [parent]:
            files.pop(path, None)
            contents.problems[path] = f"{parent} has since been sent as a {'file' if is_file else 'folder'}"
    contents.folders = [folder for folder in contents.folders if not _is_taken(folder.path, files)]


def _is_taken(path: str, files: dict[str, IndexedFile]) -> bool:
    while path and path not in files:
        path = path.rpartition("/")[0]
    return bool(path)
