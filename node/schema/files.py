"""The JSON objects that describe files. The Python client imports this module, so keep its imports few."""

import msgspec

from node.schema.reach import Reach

# The limits of one batch. Bytes count only if they are sent, and each such file is at most one chunk.
BATCH_FILES_MAX = 1_000
BATCH_BYTES_MAX = 16 * 1024 * 1024


class CopyView(msgspec.Struct, frozen=True, omit_defaults=True):
    """How much of a file one node holds.

    Attributes:
        name: the name of the node.
        http: the URL at which the node accepts clients. Empty if none is known to work.
        state: `complete`, `fetching`, `no-room`, `on-demand` (it fetches the file when a client asks), `off`
            (it keeps no files), or `waiting` (it has not heard yet who has the file).
        chunks: how many chunks of 1 MiB it holds.
        rate: how many bytes a second it has received on average. 0 unless it is fetching.
        via: the name of the node before it on its path, if there is no direct link.
        blocked_by: the name of a node in between that keeps no files or has no room for this one.
    """

    name: str
    http: str
    state: str
    chunks: int
    rate: int
    via: str = ""
    blocked_by: str = ""


class BarrierView(msgspec.Struct, frozen=True):
    """A node in the middle that does not pass files on.

    Attributes:
        state: `off` (it keeps no files) or `no-room`.
        behind: the names of the nodes that files cannot reach.
        files: how many files it has no room for.
    """

    name: str
    state: str
    behind: list[str]
    files: int


class TargetView(msgspec.Struct, frozen=True):
    """The result of sending a file to an external server, such as S3. `status` is an HTTP status, or 0 while
    the node is still sending."""

    target: str
    status: int
    message: str
    duration_ms: int = 0


class FileView(msgspec.Struct, frozen=True, omit_defaults=True):
    """A file. Times are Unix milliseconds.

    Attributes:
        chunks: how many chunks of 1 MiB the file has.
        chunks_here: how many of them this node holds.
        video: only for a video. The URL path that shows the progress and the results of its encoding.
        cursor: only in a list. To continue after this file, send it as the parameter `since`.
        reach: only with `?wait=`. How many nodes hold the whole file.
        nodes: only with `?spread`. This node first, then its peers, then the nodes behind them.
        chunks_lost: only with `?spread`. How many chunks none of these nodes holds.
        targets: only with `?spread`, and only on the node that accepted the upload. The results of sending
            the file to external servers.
        nodes_unlisted: only with `?spread`. How many nodes are missing from `nodes`. 1 on a node that should
            have peers and has none.
        nodes_lost: only with `?spread`. The names of nodes that left without a goodbye.
        warning: only after an upload, and with `?spread`. Says if the token may not have this video encoded.
        mode, mtime_ms: the permission bits and the time of the last change, if the sender gave them.
        replaces: only from the Python client's `send`. The id of the version with other bytes that this one
            follows.
        ended: only with `?spread`. A later version has replaced this one and is gone, so the name has none.
    """

    id: str
    name: str
    size: int
    type: str
    sha256: str
    time_stamp: int
    expires_at: int
    chunks: int
    chunks_here: int
    cursor: str = ""
    reach: Reach | None = None
    nodes: list[CopyView] = []
    chunks_lost: int = 0
    targets: list[TargetView] = []
    video: str = ""
    nodes_unlisted: int = 0
    nodes_lost: list[str] = []
    warning: str = ""
    mode: int | None = None
    mtime_ms: int | None = None
    replaces: str = ""
    ended: bool = False


class BatchFile(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The line of JSON before the bytes of a file in a batch.

    Attributes:
        id: a name, of which the file becomes the newest version. With `exact` or `signature`, the
            id of the record.
        name: by default, the last part of `id`.
        renew: store a new version even if the newest one is the same.
        held: no bytes follow, because the node may hold them in a file that the client may read.
    """

    id: str
    size: int
    sha256: str
    name: str = ""
    type: str = ""
    mode: int | None = None
    mtime_ms: int | None = None
    attributes: dict[str, str] | None = None
    ttl: str | int | None = None
    signature: str | None = None
    renew: bool = False
    held: bool = False
    exact: bool = False


class BatchRow(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The result for one file of a batch. `status`, `code` and `detail` are as for a single upload.

    Attributes:
        id: the id of the record; after a refusal, the id that was sent.
        replaced: the previous version of the name has other bytes. False if the client may not read it.
        nodes: only with `?wait=`. How many nodes hold the whole file.
    """

    id: str
    status: int
    code: str = ""
    detail: str = ""
    time_stamp: int = 0
    expires_at: int = 0
    replaced: bool = False
    nodes: int = 0
    warning: str = ""


class BatchView(msgspec.Struct, frozen=True, omit_defaults=True):
    """A row for each file of a batch, in order. With `?wait=`, `reach` is that of the least spread file."""

    files: list[BatchRow]
    reach: Reach | None = None


class FilesView(msgspec.Struct, frozen=True):
    """The files of a node.

    Attributes:
        mode: which files the node keeps: `all`, `on-demand` or `off`.
        trouble: why the node cannot write files; empty if it can.
        states: how many files are in each state, such as `complete` or `no-room`.
        no_source: how many files are incomplete and need a part that no connected node has.
        bytes: the size of all files that the node holds or has promised room for.
        bytes_max: the limit for `bytes`.
        totals: counters since the start.
        barriers: the nodes in the middle that do not pass files on.
        disk_shortage: says if the node's disk is short of bytes or inodes; empty if it has enough of both.
    """

    mode: str
    trouble: str
    states: dict[str, int]
    no_source: int
    bytes: int
    bytes_max: int
    totals: dict[str, int]
    barriers: list[BarrierView]
    disk_shortage: str
