"""What users are promised about members, judged from the settings, the wires and the stored notices."""

from collections import defaultdict
from dataclasses import dataclass
from math import inf

from tests.sim.world import Violation
from validator.series import name_of

# Multiples of `--down-after`: after a goodbye, and for a member that the observer did not see go.
GOODBYE, UNSEEN = 30, 10

# An observer may join the notice of another that lost the member this much earlier.
EARLY_S = 2.1

# From the last fault until the links have settled and the records have been compared.
CALM_S = 15.0

# For so long after its start or pause, a node may wait for those that do not answer.
WAKING_S = 62.0


def is_down(record):
    return " is back" not in record.raw


@dataclass
class Notice:
    record: object
    host: object
    at_s: float


@dataclass
class Sight:
    """What one node's wires say about another machine.

    Attributes:
        host: the last node there that a chain of links led to, though perhaps a dead one.
        maybe_s: when that was.
        sure_s: when a link of its own last led there, or a working chain had lasted for a second.
        chain_s: since when such a chain works.
        known_s: since when its registry has had that member.
        peer: the last node there that it had a link of its own with.
        relays: the watched peers and nearer machines when a chain last led there, if it was never a peer.
        blind_s: the last time at which one of these was lost too.
    """

    host: object = None
    maybe_s: float = -inf
    sure_s: float = -inf
    chain_s: float = inf
    known_s: float = inf
    peer: object = None
    relays: tuple = ()
    blind_s: float = -inf


class Promises:
    def __init__(self, world, boxes):
        self.world, self.boxes = world, boxes
        self.notices = {}  # by digest, in the order of their making
        self.fault_s = 0.0  # the last change of the network or of a node
        self.offsets_ms = []  # all that any clock has had
        self._sights = defaultdict(Sight)  # by host and box
        self._rejoined_s = defaultdict(float)  # by host: the last time without a link, if it has one again
        self._alone = set()

    @property
    def skew_s(self):
        return (max(self.offsets_ms) - min(self.offsets_ms)) / 1000

    def look(self):
        """Call this about once a second, and at each change of a link."""
        now_s = self.world.now_s
        for host in self.world.living():
            if not host.links:
                self._alone.add(host)
            elif host in self._alone:
                self._alone.remove(host)
                self._rejoined_s[host] = now_s
            for other in reached(host, lambda a, b: True):
                sight = self._sights[host, other.box]
                # A stale link to an earlier node says nothing about the machine.
                if sight.host is None or other.started_s >= sight.host.started_s:
                    sight.host, sight.maybe_s = other, now_s
            self._note_relays(host)
            working = reached(host, self._works)
            for box in self.boxes:
                sight = self._sights[host, box]
                sight.chain_s = min(sight.chain_s, now_s) if box.host in working else inf
                if now_s >= sight.chain_s + 1 or any(e.peer_end.host.box is box for e in host.links.values()):
                    sight.sure_s = now_s
                is_known = box.disk.id in host.table.of_kind("member")
                sight.known_s = min(sight.known_s, now_s) if is_known else inf

    def _note_relays(self, host):
        now_s = self.world.now_s
        for endpoint in host.links.values():
            self._sights[host, endpoint.peer_end.host.box].peer = endpoint.peer_end.host
        sights = {box: self._sights[host, box] for box in self.boxes}
        peers = [
            box
            for box, each in sights.items()
            if box.down_after_s and each.peer is not None and each.maybe_s == now_s
        ]
        hops = reached(host, lambda a, b: True)
        for sight in sights.values():
            if sight.maybe_s == now_s:
                nearer = [h.box for h in hops if h.box.down_after_s and hops[h] < hops.get(sight.host, 0)]
                sight.relays = () if sight.peer is sight.host else (*peers, *nearer)
            elif any(sights[relay].maybe_s < now_s for relay in sight.relays):
                is_together = any(abs(sights[relay].maybe_s - sight.maybe_s) < 2 for relay in sight.relays)
                if is_together or sight.blind_s > sight.maybe_s:
                    sight.blind_s = now_s

    def _leaves_it_to_others(self, host):
        """Whether this node is alone, as are three watched machines with lower ids, and may still wait."""
        now_s = self.world.now_s
        lower = [self._sights[host, b] for b in self.boxes if b.down_after_s and b.disk.id < host.box.disk.id]
        lost_s = [sight.maybe_s for sight in lower if sight.blind_s == now_s]
        wait_s = GOODBYE * max(box.down_after_s for box in self.boxes) + self.skew_s + 4
        return not host.links and len(lost_s) >= 3 and now_s < max(lost_s) + wait_s

    def _works(self, a, b):
        passes = self.world.passes(a.address, b.address)
        return passes and b.alive and not (a.paused or b.paused) and a.node_id in b.links

    def _subject(self, record):
        name = name_of(record).removeprefix("nodes/")
        for box in self.boxes:
            if name in (box.name, f"{box.name}-{box.disk.id[:4]}"):
                return box
        raise Violation(f"a notice about nobody: {record}")

    # --- at each notice -----------------------------------------------------------------------------------

    def stored(self, host, record):
        if record.digest in self.notices:
            return
        box = self._subject(record)
        if not box.down_after_s:
            raise Violation(f"noise: {host} reports {box}, which is not watched")
        if is_down(record):
            self.look()
            self._check_true(host, box)
            self._check_once(host, box, record)
        elif host.box.disk.id != box.disk.id and self._sights[host, box].maybe_s < self.world.now_s - 2:
            raise Violation(f"false comfort: {host} says that {box} is back")
        self.world.totals["down" if is_down(record) else "back"] += 1
        self.notices[record.digest] = Notice(record, host, self.world.now_s)

    def _check_true(self, host, box):
        if not host.box.down_after_s:
            raise Violation(f"noise: {host} is not watched, but reports {box}")
        if box is host.box and host.links:
            raise Violation(f"noise: {host} has a peer, but says that it has lost everybody")
        suspects = [b for b in self.boxes if b.down_after_s and b is not box] if box is host.box else [box]
        if all(self.world.now_s < self._earliest_s(host, suspect) for suspect in suspects):
            raise Violation(f"noise: {host} reports {box} too early")

    def _earliest_s(self, host, box):
        sight = self._sights[host, box]
        factor = UNSEEN if sight.host is None else GOODBYE if sight.host in host.goodbyes else 1
        return max(sight.sure_s, host.started_s) + factor * box.down_after_s - EARLY_S

    def _check_once(self, host, box, record):
        """A second "down" needs a "back" between, unless its maker was apart from that of the first."""
        earlier = [each for each in self.notices.values() if name_of(each.record) == name_of(record)]
        if earlier and is_down((last := earlier[-1]).record):
            is_together = self._sights[host, last.host.box].chain_s < last.at_s - CALM_S
            if last.host is host or (is_together and last.host.alive and not self._has_diskless()):
                raise Violation(f"twice: {host} reports {box}, as {last.host} has done")

    def _has_diskless(self):
        return any(host.diskless for host in self.world.hosts)

    # --- now and then -------------------------------------------------------------------------------------

    def check_punctual(self):
        self.look()
        now_s = self.world.now_s - self.skew_s
        if now_s < self.fault_s + CALM_S:
            return
        for host in self.world.living():
            if host.paused or host.diskless or not host.box.down_after_s or self._leaves_it_to_others(host):
                continue
            for box in self.boxes:
                is_due = box is not host.box and box.down_after_s and now_s > self._latest_s(host, box)
                if is_due and not (_says_down(host, box) or (not host.links and _says_down(host, host.box))):
                    raise Violation(f"silent: {host} has not reported {box}")

    def _latest_s(self, host, box):
        sight = self._sights[host, box]
        since_s = max(sight.maybe_s, sight.known_s)
        blind_s = max(host.running_s + 10, self._rejoined_s[host], sight.blind_s)
        saw_it_go = since_s > blind_s and sight.sure_s == sight.maybe_s
        factor = GOODBYE if sight.host is not None and sight.host.has_left else 1 if saw_it_go else UNSEEN
        return max(max(since_s, blind_s) + factor * box.down_after_s + 4, host.running_s + WAKING_S)

    # --- at the end ---------------------------------------------------------------------------------------

    def check_end(self, forgotten=()):
        """Call this when all running nodes have been linked for a while, and all waits are over."""
        living = self.world.living()
        current = [host for host in living if not host.diskless]
        if len({frozenset(host.table) for host in current}) > 1:
            raise Violation("the registries differ")
        if len({tuple(record.digest for record in host.notices()) for host in living}) > 1:
            raise Violation("the nodes list different notices")
        is_observed = any(host.box.down_after_s for host in current)
        for box in self.boxes:
            has_series = box.disk.id in current[0].table.of_kind("member")
            if has_series == (box in forgotten):
                raise Violation(
                    f"revived: {box} was forgotten" if has_series else f"lost: {box} is no member"
                )
            if box.host.alive and _says_down(living[0], box):
                raise Violation(f"unanswered: {box} runs, but its newest notice says that it is down")
            is_missed = is_observed and has_series and box.down_after_s and not box.host.alive
            if is_missed and not _says_down(living[0], box):
                raise Violation(f"silent: {box} is off, but its newest notice does not say so")


def reached(host, follows):
    """Return the nodes that a chain of links leads to, each with the length of its shortest chain."""
    found = [host]
    hops = {}
    for near in found:
        for endpoint in near.links.values():
            if (far := endpoint.peer_end.host) not in found and follows(near, far):
                found.append(far)
                hops[far] = hops.get(near, 0) + 1
    return hops


def _says_down(host, box):
    notices = host.notices(f"{box.name}-{box.disk.id[:4]}") or host.notices(box.name)
    return bool(notices) and is_down(notices[-1])
