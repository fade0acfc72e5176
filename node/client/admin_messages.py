"""The bodies of `/v1/admin/invite` and `/v1/admin/rekey`, for the node and its commands."""

from typing import Annotated

import msgspec

from cluster.keys.invitation import INVITATION_S_MAX


class InviteRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`addresses` are `HOST` or `HOST:PORT`, by default this machine's. `expires_in` is in seconds. With
    `rekey`, the line is for a member that needs the new key."""

    addresses: list[str] = []
    expires_in: Annotated[int, msgspec.Meta(ge=1, le=INVITATION_S_MAX)] = INVITATION_S_MAX
    rekey: bool = False


class InviteView(msgspec.Struct, frozen=True):
    """`line` is the command for the other machine. `only_here`: it has only loopback addresses."""

    line: str
    expires_in: int
    only_here: bool


class RekeyRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`remove` names nodes, and `keep` tokens. `dry_run` changes nothing. With `invitation`, which stands
    alone, the node takes the inviter's key instead of making one."""

    remove: list[str] = []
    keep: list[str] = []
    addresses: list[str] = []
    dry_run: bool = False
    invitation: str = ""


class RekeyView(msgspec.Struct):
    """`key` is the new key's fingerprint, and `revoked` names tokens. `lines` has an invitation for each node
    in `staying`. `unchanged` names the settings whose secrets still work. After an `invitation`, `linked`
    names the peers that are linked again."""

    key: str
    revoked: list[str]
    staying: list[str] = []
    lines: list[str] = []
    unchanged: list[str] = []
    linked: list[str] = []
