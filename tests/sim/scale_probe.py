"""Record what happens to each posted record in a simulated cluster: hops, copies, announcements, bytes and
times.

The nodes send no extra data for this. Each simulated host tells the probe which messages it received. The
probe counts only messages about records that clients posted. It ignores pings and messages about members.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.protocol.codec import encode, encode_push, split_digests
from cluster.protocol.messages import IHave, Message, Want
from cluster.protocol.replica import Admitted
from tests.sim.scale_overlay import Flooded
from validator import Record

if TYPE_CHECKING:
    from tests.sim.host import Host
    from tests.sim.world import World

# One digest in `IHave` or `Want`. The frame's overhead is added separately.
ANNOUNCED_BYTES = 32


@dataclass(slots=True)
class Track:
    """What happened to one record.

    Attributes:
        origin, posted_s: the node to which the record was posted, and the time.
        first: whether this is the first record of its origin since the last `reset`.
        arrived_s, hops: for each node id, when the record arrived and over how many links. Both include the
            origin.
        payloads, announced, wanted: number of copies, announcements and requests that all nodes received.
        bytes: size of all three, with their frames.
        flooded: how flooding would have spread it, or None if that was not computed.
    """

    origin: bytes
    posted_s: float
    first: bool
    push_bytes: int
    arrived_s: dict[bytes, float] = field(default_factory=dict[bytes, float])
    hops: dict[bytes, int] = field(default_factory=dict[bytes, int])
    payloads: int = 0
    announced: int = 0
    wanted: int = 0
    bytes: int = 0
    flooded: Flooded | None = None


class Probe:
    """Observe the records that were posted since the last `reset`."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.tracks: dict[bytes, Track] = {}
        self.messages: Counter[str] = Counter()
        self._origins: set[bytes] = set()

    def reset(self) -> None:
        self.tracks, self.messages = {}, Counter()
        self._origins = set()

    def posted(self, host: Host, record: Record) -> Track:
        first = host.node_id not in self._origins
        self._origins.add(host.node_id)
        now_s = self._world.now_s
        track = Track(host.node_id, now_s, first, len(encode_push([record])))
        track.arrived_s[host.node_id], track.hops[host.node_id] = now_s, 0
        self.tracks[record.digest] = track
        return track

    def heard(self, message: Message) -> None:
        self.messages[type(message).__name__] += 1
        if not isinstance(message, IHave | Want):
            return
        tracks = [t for d in split_digests(message.digests) if (t := self.tracks.get(d)) is not None]
        if not tracks:
            return
        frame_bytes = len(encode(message)) - len(message.digests)
        for track in tracks:
            track.bytes += ANNOUNCED_BYTES + frame_bytes // len(tracks)
            if isinstance(message, IHave):
                track.announced += 1
            else:
                track.wanted += 1

    def admitted(self, host: Host, peer: bytes, admitted: Admitted) -> None:
        for digest in admitted.stored:
            track = self.tracks.get(digest)
            if track is not None:
                track.payloads += 1
                track.bytes += track.push_bytes
                track.arrived_s[host.node_id] = self._world.now_s
                track.hops[host.node_id] = track.hops.get(peer, 0) + 1
        for digest in admitted.known:
            track = self.tracks.get(digest)
            if track is not None:
                track.payloads += 1
                track.bytes += track.push_bytes
