"""Two sites, `vps` and `shop`, with one thin link between them. Each site is a LAN."""

import base64
import itertools
from math import inf

from cluster.broadcast.dissemination import PUSHED_RECORD_BYTES_MAX
from cluster.protocol import engine_io as io
from cluster.protocol.codec import BATCH_BYTES
from node.admission import PostedRecord
from tests.sim import checks
from tests.sim.bottleneck import Bottleneck
from tests.sim.host import Host
from tests.sim.world import Machine, Violation, World

# A pause of this length ends every link.
PAUSE_S = 70.0

# After a cut, a link may still be closed for so long: what was held back must first cross the queue.
HEALING_S = 15.0

# The HTTP API hands a large batch to the engine in parts of this size.
BATCH_RECORDS = 200


class SiteHost(Host):
    """A node with a data directory. It must not close a link on which bytes keep arriving."""

    page_bytes = BATCH_BYTES

    def __init__(self, sites, machine, join, journal=()):
        self._sites = sites
        super().__init__(sites.world, machine, join)
        with self.store.restoring():
            self.store.add_many(journal, self.now().wall_ms)

    def post(self, records):
        """Post the records as one batch, and return their digests."""
        stored = self.store_unannounced(records)
        for start in range(0, len(stored), BATCH_RECORDS):
            part = stored[start : start + BATCH_RECORDS]
            small = [record.digest for record in part if record.size_bytes <= PUSHED_RECORD_BYTES_MAX]
            large = [record.digest for record in part if record.size_bytes > PUSHED_RECORD_BYTES_MAX]
            self.feed(io.RecordsPosted(small, large))
        return [record.digest for record in stored]

    def store_unannounced(self, records):
        """Store the records without telling the engine, so that only anti-entropy finds them."""
        self.world.note(f"{self} posts {len(records)} records")
        stored = [each.record for each in self.admission.submit_many(records, self.now().wall_ms)]
        for record in stored:
            self.world.posted[record.digest] = (record, self.world.now_s)
        return stored

    def _carry_out(self, effect):
        if isinstance(effect, io.CloseLink):
            other_end = self.links[effect.peer].peer_end
            is_broken = other_end.state == "over" or self._sites.was_cut(self, other_end.host)
            if not (effect.code == "silent" and is_broken):
                raise Violation(
                    f"at {self.world.now_s:.1f} s, {self} closes its working link "
                    f"with {other_end.host}: {effect.reason}"
                )
        super()._carry_out(effect)


class Sites:
    """`Sites(256, 150, 1)` has 256 kbit/s each way, a round trip of 150 ms and a queue of 1 s."""

    def __init__(self, kbit_per_s, round_trip_ms, queue_s, *, seed=0, watch=None):
        self.world = World(seed, multicast=False, watch=watch)
        self.uplink = Bottleneck(kbit_per_s, round_trip_ms / 1000, queue_s, self.world.rng)  # from the shop
        self.downlink = Bottleneck(kbit_per_s, round_trip_ms / 1000, queue_s, self.world.rng)
        self._addresses = {"vps": [], "shop": []}
        self._healed_s = -inf  # infinite during a cut
        self._numbers = itertools.count()

    # --- nodes ------------------------------------------------------------------------------------------

    def start(self, site, offset_ms=0):
        """Start a node on a new machine. It joins the first machine of `vps`."""
        addresses = self._addresses[site]
        network = list(self._addresses).index(site)
        addresses.append(f"10.0.{network}.{len(addresses) + 1}:7946")
        for vps, shop in itertools.product(*self._addresses.values()):
            self.world.bottlenecks[shop, vps] = self.uplink
            self.world.bottlenecks[vps, shop] = self.downlink
        if self._healed_s == inf:
            self.cut()
        return self._start(Machine(addresses[-1], offset_ms))

    def restart(self, host):
        """Kill a node, and start another with its records."""
        host.crash(power=True)
        return self._start(host.machine, host.page())

    def _start(self, machine, journal=()):
        first = self._addresses["vps"][0]
        join = () if machine.address == first else (first,)
        return SiteHost(self, machine, join, journal)

    def texts(self, count, length=200, **attributes):
        """Make records whose texts hardly compress."""
        records = []
        for number in itertools.islice(self._numbers, count):
            raw = base64.b64encode(self.world.rng.randbytes(length * 3 // 4)).decode()
            records.append(PostedRecord(raw, f"till/{number}", attributes=attributes or None))
        return records

    # --- the link ---------------------------------------------------------------------------------------

    def cut(self):
        self.world.note("the link is cut")
        self.world.cut = set(self.world.bottlenecks)
        self._healed_s = inf

    def heal(self):
        self.world.note("the link is back")
        self.world.cut.clear()
        self._healed_s = self.world.now_s

    def pause(self):
        """Cut the link until the nodes have noticed it. It stays cut."""
        self.cut()
        self.world.run(PAUSE_S)

    def window(self, seconds):
        self.heal()
        self.world.run(seconds)
        self.pause()

    def was_cut(self, host, other):
        crosses = (host.address, other.address) in self.world.bottlenecks
        return crosses and self.world.now_s < self._healed_s + HEALING_S

    # --- results ----------------------------------------------------------------------------------------

    @property
    def duplicates(self):
        """How many records have reached a node that already held them."""
        return self.world.totals["payloads"] - self.world.totals["stored from peers"]

    def await_links(self, seconds):
        if not self.world.run_until(lambda: not checks.unlinked(self.world), seconds, every_s=0.5):
            raise Violation(f"not linked after {seconds:.0f} s: {checks.unlinked(self.world)}")

    def converge(self, seconds):
        """Run until every node holds every posted record, and return how long that took."""
        world = self.world
        start_s = world.now_s

        def lacking():
            return [f"{host} holds {len(host)}" for host in world.living() if len(host) < len(world.posted)]

        if not world.run_until(lambda: not lacking(), seconds, every_s=0.2):
            raise Violation(f"after {seconds:.0f} s, {lacking()} of {len(world.posted)} records")
        return world.now_s - start_s
