"""`dayfly get DIR/`: save the newest version of each file under a prefix."""

import os
import threading
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from dayfly.cli.attributes import manifest_in
from dayfly.cli.folders.batch import Batch
from dayfly.cli.folders.saving import BadPath, folded, has_content, path_under, save_under
from node.client import Client, FileView, NodeRefused, NodeUnreachable, ReceivedRecord
from node.client.transfer import OnFileProgress


@dataclass
class Saved:
    """`problems` says why a name was not saved, and `stop` is the error that ended the work early."""

    results: Counter[str] = field(default_factory=Counter[str])
    size: int = 0
    problems: dict[str, str] = field(default_factory=dict[str, str])
    stop: BaseException | None = None


def get_folder(
    client: Client,
    prefix: str,
    records: Mapping[str, ReceivedRecord],
    root: Path,
    force: bool,
    draw: OnFileProgress | None,
) -> Saved:
    """Save each of `records` under the existing folder `root`, at its name without `prefix`."""
    files, saved = {name: _view(record) for name, record in records.items()}, Saved()
    done = {name: threading.Event() for name in files}
    twins = _twins(files)

    def save(name: str, move: OnFileProgress) -> str:
        file, below = files[name], name.removeprefix(prefix)
        try:
            path, twin = path_under(root, below), name
            while twin := twins.get(twin, ""):
                done[twin].wait()  # it has begun, because a batch keeps the order
                if _is_same(path, root / twin.removeprefix(prefix)):
                    raise BadPath(f"this disk takes it for {twin}")
            if has_content(path, file.size, file.sha256):
                return "unchanged"
            save_under(client, file, root, below, force=force, on_progress=move)
            return "saved"
        finally:
            done[name].set()

    try:
        for name, result in Batch("download", {n: file.size for n, file in files.items()}, draw).run(save):
            if isinstance(result, Exception):
                saved.problems[name] = _reason(client, result)
            else:
                saved.results[result] += 1
                saved.size += files[name].size * (result == "saved")
    except BaseException as error:
        saved.stop = error
    return saved


def _twins(names: Iterable[str]) -> dict[str, str]:
    """Map each name to the last one before it that macOS and Windows take for the same, if there is one."""
    last, earlier = dict[str, str](), dict[str, str]()
    for name in names:
        if (each := folded(name)) in last:
            earlier[name] = last[each]
        last[each] = name
    return earlier


def _is_same(one: Path, other: Path) -> bool:
    try:
        return os.path.samestat(one.lstat(), other.lstat())
    except (FileNotFoundError, NotADirectoryError):
        return False


def _reason(client: Client, error: Exception) -> str:
    """Raises `error` if the other files would fail too."""
    if isinstance(error, FileExistsError):
        return "a different file is there; replace it with --force"
    if isinstance(error, OSError):
        return error.strerror or str(error)
    if isinstance(error, NodeRefused) and error.status != 401 and error.code != "files-off":
        return str(error)
    if isinstance(error, NodeUnreachable):
        client.show("/v1/node")  # raises unless only this file's bytes were missing or wrong
        return str(error)
    raise error


def _view(record: ReceivedRecord) -> FileView:
    m = manifest_in(record)
    assert m is not None
    return FileView(
        record.id, m.name, m.size, m.type, m.sha256, record.time_stamp, record.expires_at, m.chunks, 0
    )
