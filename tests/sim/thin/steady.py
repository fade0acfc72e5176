"""A link in a steady state: streams with their own TTLs, retractions, reused ids, and clocks that differ."""

from random import Random

from node.admission import PostedRecord
from tests.sim import checks
from tests.sim.thin.sites import Sites
from tests.sim.world import Violation

# After an outage: for the redial, the catch-up and the backoff of sessions.
CALM_S = 90

# A few pings, and a session that may have to wait for its turn.
REPAIR_S = 30

IN_SYNC_SHARE_MIN = 0.95

# How long an order lives before it is retracted.
ORDER_S = 10


def stream(sites, host, per_s, ttl_s):
    """Post single records from now on. With a `ttl_s` of None, they have the default TTL."""
    (text,) = sites.texts(1, 20)
    host.post([PostedRecord(text.raw, text.id, ttl=ttl_s)])
    world = sites.world
    world.at(world.now_s + world.rng.uniform(0.5, 1.5) / per_s, lambda: stream(sites, host, per_s, ttl_s))


def retractions(sites, host, per_s):
    """Post orders from now on, and retract each after `ORDER_S`."""
    (order,) = sites.texts(1, 20)
    host.post([order])
    world = sites.world
    world.at(world.now_s + ORDER_S, lambda: host.retract(order.id))
    world.at(world.now_s + world.rng.uniform(0.5, 1.5) / per_s, lambda: retractions(sites, host, per_s))


def in_sync_share(host, seconds):
    """Run for so long, and return the share of the time in which the host agrees with all its peers."""
    peers = host.engine.membership.peers
    agreeing_s = 0
    for _ in range(seconds):
        host.world.run(1)
        agreeing_s += bool(peers) and all(peer.in_sync for peer in peers.values())
    return agreeing_s / seconds


class SteadyRun:
    def __init__(self, seed, watch=None):
        self.seed = seed
        self.rng = rng = Random(f"steady {seed}")
        link = rng.choice((64, 256, 2000)), rng.choice((6, 20, 150, 700, 1600)), rng.choice((1, 2))
        self.ttl_s = rng.choice((240, 300))
        self.sites = Sites(*link, seed=seed, watch=watch, compresses=rng.random() < 0.5, ttl_s=self.ttl_s)
        self.world = self.sites.world
        offset_ms = rng.choice((0, 300, 3_000, 40_000)) * rng.choice((-1, 1))
        self.skew_s = abs(offset_ms) / 1000
        self.world.note(f"kbit/s, round trip in ms, queue in s: {link}; the shop's clock: {offset_ms} ms")
        self.hosts = [self.sites.start("vps"), self.sites.start("shop", offset_ms)]

    def run(self):
        self.sites.await_links(60)
        judged = (self.own_streams, self.own_retractions, self.relayed_stream)[self.seed % 3]()
        self.outage()
        self.stays_calm(judged)
        self.rng.choice((self.lost_push, self.lost_tombstone, self.reused_id))()
        checks.anytime(self.world)

    # Each of the next three starts a load, and returns a node that must agree beside it.

    def own_streams(self):
        for host in self.rng.sample(self.hosts, self.rng.choice((1, 2))):
            stream(self.sites, host, self.rng.choice((2, 5)), self.rng.choice((10, 60, 120, 200, None)))
        return self.rng.choice(self.hosts)

    def own_retractions(self):
        host = self.rng.choice(self.hosts)
        retractions(self.sites, host, self.rng.choice((2, 3)))
        return host

    def relayed_stream(self):
        """Let `vps` relay the posts of a slow clock, which look settled while they are in flight."""
        kiosk = self.sites.start("kiosk", self.rng.choice((-3_000, -10_000)))
        self.sites.await_links(60)
        stream(self.sites, kiosk, self.rng.choice((2, 5)), self.rng.choice((60, 120, None)))
        return self.hosts[0]

    def outage(self):
        """Post a sale on each side of a cut, which the other side gets long before it expires."""
        self.sites.cut()
        for host in self.hosts:
            host.post(self.sites.texts(1))
        self.world.run(self.rng.choice((2, 20, 40)))
        self.sites.heal()
        self.world.run(CALM_S)

    def stays_calm(self, judged):
        """Require agreement, until after the sales have expired."""
        share = in_sync_share(judged, self.ttl_s - CALM_S + 10)
        if share < IN_SYNC_SHARE_MIN:
            raise Violation(f"a calm link has agreed for only {share:.0%} of the time")
        for host in self.hosts:
            if host.engine.unsent.lost_ms:
                raise Violation(f"{host} tells of a loss, although its sale has arrived")

    def lost_push(self):
        sender, receiver = self.rng.sample(self.hosts, 2)
        ttl_s = self.rng.choice((round(self.skew_s) + 60, 200, None))
        (record,) = sender.store_unannounced([PostedRecord("text", "lost", ttl=ttl_s)])
        self._await_repair(sender, receiver, record)

    def lost_tombstone(self):
        sender, receiver = self.rng.sample(self.hosts, 2)
        sender.post([PostedRecord("text", "lost")])
        self.world.run(ORDER_S)
        self._await_repair(sender, receiver, sender.retract_unannounced("lost"))

    def _await_repair(self, sender, receiver, record):
        """Require that the first comparison after a record has settled finds it missing."""
        self.world.run(2.1 + max(record.time_stamp - receiver.now().wall_ms, 0) / 1000)
        # A ping that is on its way has an earlier window.
        link = receiver.engine.membership.peers[sender.node_id]
        link_back = sender.engine.membership.peers[receiver.node_id]
        since_s = self.world.now_s + 2 * link.last_rtt_s

        def has_arrived():
            if not receiver.has(record.digest) and max(link.synced_s or 0, link_back.synced_s or 0) > since_s:
                raise Violation(f"{receiver} agrees with {sender}, but lacks a settled record")
            return receiver.has(record.digest)

        if not self.world.run_until(has_arrived, REPAIR_S):
            raise Violation(f"a lost push is not repaired after {REPAIR_S} s")

    def reused_id(self):
        """Post a new text as soon as the old one expires. A node with a slower clock still has that."""
        sender, receiver = self.rng.sample(self.hosts, 2)
        ttl_s = round(self.skew_s) + 60
        for number in range(3):
            (digest,) = sender.post([PostedRecord(f"{number}", "alerts/disk", ttl=ttl_s)])
            end_s = self.world.now_s + ttl_s + 0.1
            if not self.world.run_until(lambda digest=digest: receiver.has(digest), ttl_s, every_s=0.5):
                raise Violation(f"text {number} of a reused id has never reached {receiver}")
            self.world.run(end_s - self.world.now_s)
