"""`dayfly get DIR/`: save the newest version of each file under a prefix."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from node.cli.attributes import manifest_in
from node.cli.folders.batch import Batch
from node.cli.folders.saving import has_content, path_under, save_under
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

    def save(name: str, move: OnFileProgress) -> str:
        file, below = files[name], name.removeprefix(prefix)
        if has_content(path_under(root, below), file.size, file.sha256):
            return "unchanged"
        save_under(client, file, root, below, force=force, on_progress=move)
        return "saved"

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
