"""The body of `/v1/status`, for the node and its clients. A new field needs a default."""

import msgspec

from node.schema.notify import WarningView
from node.schema.results import Check


class CheckStatus(Check, frozen=True):
    """A check, whose `state` is `up`, `late`, `failed` or `paused`. `schedule` is in words, such as
    `every 26 h`. `text` is the first line of its alarm or its failure, or empty."""

    schedule: str = ""
    text: str = ""


class MachineStatus(msgspec.Struct, frozen=True):
    """A machine of the cluster.

    `state` is `up`, `down` (watched, and not reached), `away` (not watched, and not reached) or `paused`.
    `since` says when it came or went, if that is known. `own` marks the machine that answers.
    """

    name: str
    state: str
    since: int | None
    watched: bool
    own: bool
    paused_until: int | None


class DestinationStatus(msgspec.Struct, frozen=True):
    """A destination, whose `state` is `up` or `failing`. `url` has the scheme and the host, and is
    empty unless the administrator asks. `waiting` counts the records that are not sent yet."""

    name: str
    state: str
    url: str
    last_success: int | None
    last_error: str
    last_error_at: int | None
    waiting: int


class Status(msgspec.Struct, frozen=True):
    """Whether all that the client may read is fine. `summary` says it in one line, and `warnings` do not
    count against `ok`. Each list begins with the bad rows. Times are in Unix milliseconds."""

    ok: bool
    summary: str
    warnings: list[WarningView]
    checks: list[CheckStatus]
    machines: list[MachineStatus]
    destinations: list[DestinationStatus]
