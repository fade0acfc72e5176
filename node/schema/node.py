"""The parts of `/v1/node` that `dayfly doctor` reads too."""

from dataclasses import dataclass

import msgspec

from node.schema.channel import ChannelStatistics


class AccessView(msgspec.Struct, frozen=True):
    """Whether clients need credentials. `writing` and `reading` are `protected` (a password or token is
    needed) or `open`. `exposed` lists the ways in from other machines: `HTTP port`, `Redis port`, `proxy`.
    `anonymous` has, by right, the prefixes that the token table opens to clients without credentials.
    `open_peers` names the running nodes on which such clients can read or post, and `unknown_peers` those
    that have not said. `unencrypted` names the valid tokens that have come to this node unencrypted
    from another machine."""

    writing: str
    reading: str
    https: bool
    private: bool
    exposed: list[str]
    anonymous: dict[str, list[str]]
    open_peers: list[str]
    unknown_peers: list[str]
    unencrypted: list[str]


class MemoryShortage(msgspec.Struct, frozen=True):
    """A warning that a full store would need more memory than the node had at its start. `found` has the two
    sizes and `fix` the advice, both as texts for people."""

    found: str
    fix: str


@dataclass(frozen=True, slots=True)
class JournalView:
    """The state of the journal, the file in which a node saves its records.

    Attributes:
        path: where the file is.
        restored: how many records were read from it at the start.
        waiting: how many records are not written yet.
        trouble: why the file cannot be written now; empty if it can.
        set_aside: if the journal had to be replaced when the node started, the new name of the damaged file.
            Otherwise empty.
        read_error: why some saved records cannot be read or deleted now; otherwise empty.
        damaged: how many records were found damaged since the start. Peers may have supplied them again.
        lacks_records: whether records may be missing because of damage, also from before the start.
    """

    path: str
    restored: int
    waiting: int
    trouble: str
    set_aside: str
    read_error: str
    damaged: int
    lacks_records: bool


@dataclass(slots=True)
class UpstreamStatistics(ChannelStatistics):
    """The poll requests that wake iPhones through the ntfy server at `url`. `failed` ones were given up, and
    `dropped` ones found the queue full. `error` says why the last attempt failed, if it did."""
