"""A scripted network for the simulator's `Host`.

It replaces tests/sim/wire.py where a test must control single frames: the handshake is atomic, the latency is
fixed, and a frame that meets a cut or `Mesh.lose` is dropped instead of retransmitted.
"""

from collections.abc import Callable, Mapping
from functools import partial
from random import Random

from cluster.links.handshake import goodbye
from cluster.links.outbox import Outbox
from cluster.protocol import engine_io as io
from cluster.protocol.codec import BATCH_BYTES, FrameReader, encode
from cluster.protocol.compatibility import incompatible
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import Bye, Hello, Message, Page, Push
from node.admission import PostResult
from node.replication.replica import StoreReplica
from storage import StoreLimits
from tests.sim.host import Host
from tests.sim.wire import frames
from tests.sim.world import Machine, World
from validator import Record

HOUR_MS = 3_600_000
DIAL_TIMEOUT_S = 3.0


class MeshLink:
    """One end of a link; stands in for `tests.sim.wire.Endpoint`."""

    def __init__(self, host: MeshNode, ours: Hello, theirs: Hello, address: str, *, dialled: bool) -> None:
        self.host, self.ours, self.theirs, self.address, self.dialled = host, ours, theirs, address, dialled
        self.peer, self.peer_name = theirs.node_id, theirs.name
        self.state = "up"
        self.heard_bye = False
        self.is_full = False
        self.rtt_s = 2 * host.mesh.latency_s
        self.kernel_rtt_s = self.rtt_s
        self.outbox = Outbox(host.replica, host.mesh.page_bytes)
        self.peer_end: MeshLink

    def write(self) -> None:
        while self.state == "up" and (data := self.outbox.next_write()):
            for frame in frames(data):
                self.send(frame)

    def send(self, frame: bytes) -> None:
        mesh, other = self.host.mesh, self.peer_end

        def read() -> None:
            for message in FrameReader().feed(frame):
                other.host.take(other.peer, other, message)

        if not mesh.lose(self.host, self.peer, frame):
            mesh.bytes_sent += len(frame)
            self._deliver(read)

    def close(self, code: str, reason: str) -> None:
        self.state = "over"
        self.peer_end.heard_bye = True
        self._deliver(partial(self.peer_end.host.link_down, self.peer_end, reason))

    def _deliver(self, action: Callable[[], None]) -> None:
        mesh = self.host.mesh

        def arrive() -> None:
            if mesh.reachable(self.host.node_id, self.peer):
                self.peer_end.host.do(action)

        mesh.at(mesh.now_s + mesh.latency_s, arrive)


class MeshNode(Host):
    """A `Host` whose dials, beacons and name lookups go to the mesh, and which records them."""

    # `Host.admit` fails on a record that nobody posted, and these tests forge some.
    admit = StoreReplica.admit

    def __init__(
        self, mesh: Mesh, node_id: bytes, machine: Machine, skew_ms: int, join: tuple[str, ...]
    ) -> None:
        self.mesh = mesh
        self.skew_ms = skew_ms
        self.announced = 0
        self.dialled: list[str] = []
        self.payloads_in = 0
        self.join_silence: Mapping[str, str] | None = None  # this and the next are from `ReportReady`
        self.unfinished: Mapping[str, str] | None = None
        super().__init__(mesh.world, machine, join, node_id=node_id)
        self.name = self.address

    def now(self) -> Now:
        return Now(self.world.now_s, self.world.wall_ms(self.machine) + self.skew_ms)

    def post(self, raw: str, id: str) -> Record:
        submission = self.submit(id, raw)
        assert submission.result is PostResult.STORED, submission
        assert submission.record is not None
        return submission.record

    def compare(self) -> None:
        """Start a full reconciliation with each peer, as on a new link."""
        for peer in self.links:
            for effect in self.engine._reconciliation.join(peer, 0, self.now()):
                self._carry_out(effect)
        self.feed(io.Tick())

    def take(self, peer: bytes, link: MeshLink, message: Message) -> None:
        """Receive a message unless its link has ended. Tests call or replace this."""
        if self.links.get(peer) is link:
            if isinstance(message, Push | Page):
                self.payloads_in += len(message.records)
            self.receive(link, message)

    def _carry_out(self, effect: io.Effect) -> None:
        match effect:
            case io.SendBeacon():
                self.announced += 1
                self.mesh.beacon(self)
            case io.DialPeer():
                self.dialled.append(effect.address)
                self.mesh.dial(self, effect.address)
            case io.ResolveName(join=join):
                found = self.mesh.names.get(join, [join])
                resolved = io.NameResolved(join, found, "" if found else "unknown name")
                self.mesh.at(self.mesh.now_s, partial(self.feed, resolved))
            case io.ReportReady():
                assert self.join_silence is None, "a node becomes ready only once"
                self.join_silence, self.unfinished = effect.join_silence, effect.unfinished
                super()._carry_out(effect)
            case _:
                super()._carry_out(effect)


class Mesh:
    def __init__(self, seed: int = 0, latency_s: float = 0.001, multicast: bool = True) -> None:
        self.rng = Random(seed)
        self.world = World(seed)
        self.world.events_at_once_max = 100_000  # with a fixed latency, whole bursts arrive at one instant
        self.page_bytes = BATCH_BYTES
        self.latency_s = latency_s
        self.multicast = multicast
        self.nodes: list[MeshNode] = []
        self.names: dict[str, list[str]] = {}  # join address: the node addresses behind it
        self.aliases: dict[str, str] = {}  # other address: address of the node behind it
        self.cut: set[frozenset[bytes]] = set()
        self.silent: set[str] = set()  # addresses that answer no attempt to connect
        self.lose: Callable[[MeshNode, bytes, bytes], bool] = lambda sender, peer, frame: False
        self.bytes_sent = 0

    @property
    def now_s(self) -> float:
        return self.world.now_s

    def add(
        self,
        node_id: int,
        *,
        ttl_ms: int = 24 * HOUR_MS,
        skew_ms: int = 0,
        join: tuple[str, ...] = (),
        limits: StoreLimits | None = None,
    ) -> MeshNode:
        self.world.ttl_ms = ttl_ms  # a host reads it when it starts
        machine = Machine(f"10.0.0.1:{10_000 + len(self.nodes)}", limits=limits or StoreLimits())
        self.nodes.append(MeshNode(self, node_id.to_bytes(16, "big"), machine, skew_ms, join))
        return self.nodes[-1]

    def at(self, when_s: float, action: Callable[[], None]) -> None:
        self.world.at(when_s, action)

    def run(self, seconds: float) -> None:
        self.world.run(seconds)

    def run_until(self, condition: Callable[[], bool], seconds: float, *, must: bool = True) -> float:
        """Return the virtual seconds that passed."""
        start_s = self.now_s
        met = self.world.run_until(condition, seconds)
        assert met or not must, f"not within {seconds} virtual seconds"
        return self.now_s - start_s

    def linked(self) -> bool:
        """Return whether every running node is linked with every other."""
        living = [n for n in self.nodes if n.alive]
        return all(len(n.engine.membership.peers) == len(living) - 1 for n in living)

    def equal(self) -> bool:
        """Return whether all running nodes list the same records."""
        listings = [n.listing() for n in self.nodes if n.alive]
        return all(listing == listings[0] for listing in listings)

    def crash(self, node: MeshNode) -> None:
        """End a node without a goodbye. Its peers notice at once that the connections are closed."""
        node.crash(power=True)
        for peer in list(node.links):
            self.disconnect(node, peer, "crashed")

    # --- the wire ---------------------------------------------------------------------------------------

    def reachable(self, a: bytes, b: bytes) -> bool:
        return frozenset((a, b)) not in self.cut

    def beacon(self, sender: MeshNode) -> None:
        if not self.multicast:
            return
        heard = io.BeaconReceived(sender.node_id, sender.address)
        for node in self.nodes:
            if node is not sender and node.alive and self.reachable(sender.node_id, node.node_id):
                self.at(self.now_s + self.latency_s, partial(node.feed, heard))

    def dial(self, dialler: MeshNode, address: str) -> None:
        """Make the decisions of cluster/links/handshake.py in one step, after three latencies."""

        def arrive() -> None:
            if not dialler.alive:
                return
            where = self.aliases.get(address, address)
            target = self.world.host_at(where)
            if address in self.silent:
                dialler.feed(io.DialFailed(address, "no answer"))
                return
            if target is None:
                dialler.feed(io.DialFailed(address, "connection refused", port_closed=True))
                return
            if not self.reachable(dialler.node_id, target.node_id):
                dialler.feed(io.DialFailed(address, "no route"))
                return
            ours, theirs = dialler.hello(), target.hello()
            for node, mine, other, dialled in (
                (target, theirs, ours, False),
                (dialler, ours, theirs, True),
            ):
                refusal = incompatible(mine, other, node.now().wall_ms) or node.engine.refusal(
                    other, dialled=dialled, now=node.now()
                )
                if refusal is not None:
                    code, reason = refusal
                    (bye,) = FrameReader().feed(encode(goodbye(refusal, mine)))
                    assert isinstance(bye, Bye)
                    found = theirs.node_id if dialled else bye.node_id
                    known = found if code == "duplicate" else None
                    is_self = code == "self" and found == dialler.node_id
                    refused = code != "duplicate" and not is_self
                    dialler.feed(io.DialFailed(address, reason, known, is_self, refused))
                    return
            here = MeshLink(dialler, ours, theirs, address, dialled=True)
            there = MeshLink(target, theirs, ours, dialler.address, dialled=False)
            here.peer_end, there.peer_end = there, here
            dialler.link_up(here)
            target.link_up(there)

        self.at(self.now_s + (DIAL_TIMEOUT_S if address in self.silent else 3 * self.latency_s), arrive)

    def transmit(self, sender: MeshNode, peer: bytes, frame: bytes) -> None:
        """Send a frame past the sender's engine and outbox."""
        if link := sender.links.get(peer):
            link.send(frame)

    def disconnect(self, node: MeshNode, peer: bytes, reason: str) -> None:
        """Close a link without telling this node's engine. The peer notices unless there is a cut."""
        if link := node.links.pop(peer, None):
            link.close("", reason)
