"""What `Dissemination` asks of a broadcast algorithm. `sender` is the peer from which the records came."""

from collections.abc import Sequence
from typing import Protocol

from cluster.protocol.engine_io import Effect, Now, RecordsReceived


class Tier(Protocol):
    # The origin that this node names when it is the first to announce a record.
    announced_origin: bytes

    def posted(self, digests: Sequence[bytes], now: Now) -> list[Effect]:
        """Push the posts of this node's clients."""
        ...

    def publish_fact(self, tree: bytes, fact: bytes, now: Now) -> list[Effect]:
        """Push this node's member fact."""
        ...

    def pass_on(self, origin: bytes, sender: bytes, digests: Sequence[bytes], now: Now) -> list[Effect]:
        """Push new records to some peers, and queue their announcement to others."""
        ...

    def pass_on_large(self, origin: bytes, sender: bytes, digest: bytes, now: Now) -> list[Effect]:
        """Announce a new record that is too large to be pushed."""
        ...

    def received_twice(self, event: RecordsReceived, now: Now) -> list[Effect]:
        """React to records that this node held already."""
        ...

    def announced(self, peer: bytes, origin: bytes, missing: Sequence[bytes], held: int, now: Now) -> None:
        """Plan the request for what an IHAVE names, if it has an origin. We have `held` of its records."""
        ...

    def ihave_targets(self, origin: bytes, sender: bytes) -> list[bytes]:
        """Return the peers that get a queued IHAVE."""
        ...
