"""Simulate how files spread: real swarms on simulated uplinks, with kills, cuts, lost answers, rot and lies.

A node sends one chunk at a time, first asked first served. Messages take a millisecond and keep their order.
"""

import heapq
import itertools
import math
from collections.abc import Callable
from functools import partial
from random import Random

from cluster.files.availability import COMPLETE, EVERY_CHUNK, FETCHING, WAITING, Availability
from cluster.files.batches import BATCH_FILES_MAX
from cluster.files.swarm import ASKED_PEERS_MAX, BACKOFF_S_MAX, FAST_PEER_REQUESTS_MAX, AskPeer, Swarm
from cluster.protocol.messages import NEXT_CHUNK, Have

CHUNK_S, DELAY_S, SILENCE_S = 0.1, 0.001, 10.0


class SwarmNode:
    """One node. `links` has a token for each link, so that what was sent on an older link is lost."""

    def __init__(self, world: SwarmWorld, chunk_s: float) -> None:
        self.world, self.chunk_s = world, chunk_s
        self.id = world.rng.randbytes(16)
        self.swarm = Swarm(Random(self.id), lambda: self._wake_at(world.now_s))
        self.links: dict[bytes, object] = {}
        self.asked: dict[bytes, list[AskPeer]] = {}
        self._answer_s: dict[bytes, float] = {}
        self.given: set[tuple[bytes, int]] = set()
        self.lies = False
        self.received = 0
        self.done_s = self._free_s = 0.0
        self._due_s = math.inf

    def learn(self, content: bytes, chunks: int) -> Availability:
        """Get the record of a file."""
        size = 4096 if content in self.world.small else None
        return self.swarm.files.get(content) or self.swarm.add(content, chunks, chunks > 1, WAITING, size)

    def _wake_at(self, due_s: float) -> None:
        if due_s < self._due_s:
            self._due_s = due_s
            self.world.at(due_s, self._decide)

    def _decide(self) -> None:
        now_s = self.world.now_s
        if now_s < self._due_s:
            return
        self._due_s = math.inf
        for effect in self.swarm.decide(now_s):
            peer = self.world.nodes[effect.peer]
            if isinstance(effect, AskPeer):
                self.asked.setdefault(peer.id, []).append(effect)
                assert len({ask.in_batch for ask in self.asked[peer.id]}) == 1
                assert len(self.asked[peer.id]) <= (
                    BATCH_FILES_MAX if effect.in_batch else FAST_PEER_REQUESTS_MAX
                )
                assert sum(map(bool, self.asked.values())) <= ASKED_PEERS_MAX
                self._send(peer, now_s, partial(peer._serve, self, effect))
            else:
                assert isinstance(effect.message, Have)
                self._send(peer, now_s, partial(peer._hear, self.id, effect.message))
        assert self.swarm.deadline_s > now_s, "the timer is in a busy loop"
        self._wake_at(self.swarm.deadline_s)

    def _send(self, peer: SwarmNode, sent_s: float, arrive: Callable[[], None]) -> None:
        link = self.links[peer.id]
        self.world.at(sent_s + DELAY_S, lambda: arrive() if self.links.get(peer.id) is link else None)

    def _hear(self, peer: bytes, have: Have) -> None:
        self.swarm.on_have(peer, have)
        spread = self.swarm.files.get(have.content)
        if spread and spread.state == WAITING and spread.offered:
            self.swarm.hold(spread, FETCHING, 0, keeps=True)

    def _serve(self, asker: SwarmNode, ask: AskPeer) -> None:
        number, sent_s = self.swarm.serve(ask.content, ask.number), self.world.now_s
        if number is not None:
            spread = self.swarm.files[ask.content]
            assert spread.bits >> number & 1, "a node sends a chunk that it does not have"
            assert ask.number != NEXT_CHUNK or (ask.content, number) not in self.given, "given out twice"
            self.given.add((ask.content, number))
            if number < spread.chunks and spread.small_bytes is None:  # a page is small too
                sent_s = self._free_s = max(sent_s, self._free_s) + self.chunk_s
        is_lost = self.world.rng.random() < self.world.loss
        sent_s = self._answer_s[asker.id] = max(sent_s + SILENCE_S * is_lost, self._answer_s.get(asker.id, 0))
        self._send(asker, sent_s, partial(asker._receive, self, ask, number, is_lost))

    def _receive(self, peer: SwarmNode, ask: AskPeer, number: int | None, is_lost: bool) -> None:
        asked = self.asked[peer.id]
        if not asked or asked[0] is not ask:
            return  # its data connection has ended
        del asked[0]
        spread, now_s = self.swarm.files.get(ask.content), self.world.now_s
        if is_lost or peer.lies:
            asked.clear()
            self.swarm.failed(peer.id, now_s, lied=peer.lies)
        elif number is None:
            self.swarm.refused(peer.id, now_s)
        else:
            if spread is not None:
                self.received += number < spread.chunks
            if spread is not None and spread.state == FETCHING:
                self.swarm.gained(spread, number)
                if not spread.missing:
                    self.swarm.hold(spread, COMPLETE, EVERY_CHUNK, keeps=True)
                    self.done_s = now_s
            self.swarm.answered(peer.id, now_s)


class SwarmWorld:
    """Nodes that are all linked with each other. `loss` is the share of answers that never arrive."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.now_s = self.loss = 0.0
        self.nodes: dict[bytes, SwarmNode] = {}
        self.files: dict[bytes, int] = {}
        self.small: set[bytes] = set()
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._order = itertools.count()

    def at(self, due_s: float, act: Callable[[], object]) -> None:
        heapq.heappush(self._events, (due_s, next(self._order), act))

    def run(self, seconds: float) -> bool:
        """Let time pass. Return whether all nodes have nothing more to do."""
        end_s = self.now_s + seconds
        while self._events and self._events[0][0] <= end_s:
            self.now_s, _, act = heapq.heappop(self._events)
            act()
        self.now_s = end_s
        return not self._events

    def join(self, chunk_s: float = CHUNK_S) -> SwarmNode:
        """Add a node that needs `chunk_s` seconds to send a chunk."""
        node = SwarmNode(self, chunk_s)
        self.nodes[node.id] = node
        self.heal()
        for content in self.files:
            self._bring_record(node, content)
        return node

    def upload(self, origin: SwarmNode, chunks: int, *, small: bool = False) -> None:
        content = self.rng.randbytes(32)
        self.small.update([content] * small)
        self.files[content] = chunks
        origin.swarm.uploaded(origin.learn(content, chunks))
        for node in self.nodes.values():
            self._bring_record(node, content)

    def retract(self, content: bytes) -> None:
        del self.files[content]
        for node in self.nodes.values():
            if spread := node.swarm.files.get(content):
                node.swarm.remove(spread)

    def cut(self, node: SwarmNode, share: float) -> None:
        """End this share of a node's links."""
        for other in [self.nodes[id] for id in node.links if self.rng.random() < share]:
            for a, b in ((node, other), (other, node)):
                del a.links[b.id]
                a.asked.pop(b.id, None)
                a.swarm.link_down(b.id)

    def kill(self, node: SwarmNode) -> None:
        self.cut(node, 1)
        del self.nodes[node.id]

    def heal(self) -> None:
        for a, b in itertools.permutations(self.nodes.values(), 2):
            if b.id not in a.links:
                a.links[b.id] = object()
                a.swarm.link_up(b.id)

    def _bring_record(self, node: SwarmNode, content: bytes) -> None:
        due_s = self.now_s + self.rng.uniform(0, 0.02)  # before or after the first `Have`
        self.at(due_s, lambda: content in self.files and node.learn(content, self.files[content]))


def run_swarm_seed(seed: int) -> None:
    """Spread files among up to 20 nodes with random faults. Afterwards, every node must get every chunk that
    has survived, and then be silent."""
    world = SwarmWorld(seed)
    rng = world.rng
    nodes = [
        world.join(CHUNK_S * rng.choice((1, 1, 1, 10))) for _ in range(rng.choice((2, 3, 3, 4, 5, 6, 20)))
    ]
    world.upload(nodes[0], rng.randint(2, 12))
    world.loss = rng.choice((0, 0.1))
    for _ in range(10):
        world.run(rng.uniform(0, 0.3))
        _fault(world, rng.choice(list(world.nodes.values())))
    world.loss = 0
    world.heal()
    for node in world.nodes.values():
        node.lies = False
    assert world.run(5 * BACKOFF_S_MAX), f"seed {seed}: the swarm does not come to rest"
    for content, chunks in world.files.items():
        held = {node.swarm.files[content].bits for node in world.nodes.values()}
        has_page = chunks == 1 or any(bits >> chunks & 1 for bits in held)
        assert len(held) == 1 or not has_page, f"seed {seed}: the nodes hold different chunks"


def _fault(world: SwarmWorld, node: SwarmNode) -> None:
    rng = world.rng
    spread = rng.choice([*node.swarm.files.values()] or [None])
    match rng.choice(("join", "upload", "folder", "cut", "heal", "kill", "lie", "rot", "read", "retract")):
        case "join":
            world.join()
        case "upload":
            world.upload(node, rng.choice((1, 1, 4)))
        case "folder":
            for _ in range(6):
                world.upload(node, 1, small=True)
        case "cut":
            world.cut(node, 0.7)
        case "kill" if len(world.nodes) > 1:
            world.kill(node)
        case "lie":
            node.lies = True
        case "rot" if spread and spread.bits:
            node.swarm.damaged(spread, rng.randrange(spread.chunks + spread.pages))
        case "read" if spread:
            node.swarm.reads(spread, "client", rng.randrange(spread.chunks))
        case "retract" if spread and len(world.files) > 1:
            world.retract(spread.content)
        case _:
            world.heal()
