"""The result of `?wait=`. It imports nothing of the node, because the client uses it too."""

import msgspec


class PeerReach(msgspec.Struct, frozen=True, omit_defaults=True):
    """Another node that holds a posted record, and how many milliseconds after the post it confirmed this.
    `via` names the node in between if there is no direct link."""

    name: str
    ms: float
    via: str = ""


class Reach(msgspec.Struct, frozen=True, omit_defaults=True):
    """How many nodes hold a record that a client has posted.

    Attributes:
        ok: how many nodes are known to hold the record, including this one.
        of: how many nodes were waited for: those that this node knew, and all that the others have named.
        ms: how long the client has waited, in milliseconds.
        scope: `tree` in a large cluster, where nodes ask each other; otherwise empty.
        peers: the other nodes that hold the record, the fastest first. Empty for a batch or a large cluster.
        isolated: this node should have peers and has none. `of` is then at least 2.
        lost: the names of nodes that left without a goodbye. They may still run, and no longer count in `of`.
            In a batch, only the first receipt with a reach has them.
    """

    ok: int
    of: int
    ms: int
    scope: str = ""
    peers: list[PeerReach] = []
    isolated: bool = False
    lost: list[str] = []
