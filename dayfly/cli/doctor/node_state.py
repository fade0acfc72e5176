"""The fields of `/v1/node` that `dayfly doctor` reads.

The server's `NodeView` requires every field of today's release, and importing it would load the server. In
these structs, a field has a default if an older release does not send it.
"""

import msgspec

from node.files.views import FilesView, TargetView
from node.media.views import MediaView


class Access(msgspec.Struct, frozen=True):
    writing: str = "open"
    reading: str = "open"
    https: bool = False
    exposed: list[str] | None = None  # None if the node is too old to say
    anonymous: dict[str, list[str]] = {}
    unencrypted: list[str] = []


class Limits(msgspec.Struct, frozen=True):
    ttl_ms: int
    records_max: int
    bytes_max: int
    raw_bytes_max: int


class Journal(msgspec.Struct, frozen=True):
    path: str
    waiting: int
    trouble: str
    set_aside: str


class Lag(msgspec.Struct, frozen=True):
    recent_ms: float


class Upstream(msgspec.Struct, frozen=True):
    url: str
    sent: int
    failed: int
    dropped: int
    error: str


class Clients(msgspec.Struct, frozen=True):
    upstream: Upstream | None = None


class NodeState(msgspec.Struct, frozen=True):
    name: str
    version: str
    cluster: str
    links: str
    started_at: int
    wall_ms: int
    http: list[str]
    peer: str
    announced_on: list[str]
    tier: str
    records: int
    bytes: int
    journal: Journal | None
    loop_lag: Lag
    limits: Limits
    withdrawals: int = 0
    access: Access = Access()
    clients: Clients = Clients()
    gaps: dict[str, str] = {}
    lan: bool | None = None
    isolated: bool = False
    member: str = ""
    down_after_s: float | None = None
    # Release 0.1.0 has neither files nor videos.
    files: FilesView | None = None
    targets: list[TargetView] = []
    media: MediaView | None = None
