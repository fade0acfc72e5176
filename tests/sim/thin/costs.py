"""Random outages and floods around one node, with bounds on what they cost."""

from random import Random

from cluster.links.outbox import PUSH_BYTES_MAX
from cluster.protocol.codec import BATCH_BYTES
from node.admission import PostedRecord
from tests.sim import checks
from tests.sim.thin.sites import Sites
from tests.sim.wire import UNSENT_BYTES
from tests.sim.world import Violation

TEXT_BYTES = 600

# So many records may cross a link twice: a copy learns only from a page of known records that it has closed
# the gap, and the next ones are then on their way.
DUPLICATES_MAX = 3 * BATCH_BYTES // TEXT_BYTES
# Each window interrupts the copy. The next one begins anew, which costs another page.
WINDOW_DUPLICATES_MAX = BATCH_BYTES // TEXT_BYTES

# The same for short-lived batches, as a share of their records.
DUPLICATE_SHARE_MAX = 0.05


def short_lived_batches(sites, host, count, length, batches):
    """Post batches with a TTL of a minute, one every 40 s. Return the share of records that came twice."""
    before = sites.duplicates
    for _ in range(batches):
        host.post([PostedRecord(text.raw, text.id, ttl=60) for text in sites.texts(count, length)])
        sites.world.run(40)
    return (sites.duplicates - before) / (count * batches)


class CostRun:
    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"costs {seed}")
        link = rng.choice((64, 64, 128, 256)), rng.choice((20, 150, 700, 1600)), rng.choice((1, 2))
        _, self.round_trip_ms, self.queue_s = link
        self.sites = Sites(*link, seed=seed, watch=watch, compresses=rng.random() < 0.5)
        self.world = self.sites.world
        self.world.note(f"kbit/s, round trip in ms, queue in s: {link}")
        self.vps = self.sites.start("vps")
        self.shops = [self.sites.start(site) for site in ("shop", "kiosk", "stall")[: rng.randint(1, 3)]]

    def run(self):
        self.sites.await_links(60)
        self.sites.share(self.sites.texts(self.rng.choice((0, 300, 2_000)), TEXT_BYTES))
        self.world.run(10)
        self.outage()
        self.batches()
        self.flood()
        checks.anytime(self.world)

    def _any_pair(self):
        """Return the two ends of a link, in any order."""
        return self.rng.sample([self.vps, self.rng.choice(self.shops)], 2)

    def outage(self):
        """Post on all sides of a cut, catch up in windows, and bound the duplicates."""
        sites = self.sites
        sites.pause()
        backlog = sites.texts(self.rng.choice((500, 1_500)), TEXT_BYTES)
        sites.post_on_both(*self._any_pair(), backlog, every=self.rng.choice((30, 150)))
        for shop in self.shops:
            shop.post(sites.texts(self.rng.choice((1, 50))))
        windows = self.rng.randint(0, 3)
        for _ in range(windows):
            sites.window(30)
        sites.heal()
        # Between shops, the backlog crosses two links.
        sites.converge(120 + 3 * len(backlog) * TEXT_BYTES / sites.uplink.bytes_per_s)
        self.world.run(20)

        allowed = (DUPLICATES_MAX + windows * WINDOW_DUPLICATES_MAX) * len(self.shops)
        if sites.duplicates > allowed:
            raise Violation(f"{sites.duplicates} records came twice, but at most {allowed} may")

    def batches(self):
        """Fill up to half of a link with short-lived batches, and bound the duplicates."""
        sender, _ = self._any_pair()
        length = self.rng.choice((1_000, 4_000))
        count = round(self.rng.choice((10, 20)) * self.sites.uplink.bytes_per_s / length)
        share = short_lived_batches(self.sites, sender, count, length, 3) / len(self.shops)
        if share > DUPLICATE_SHARE_MAX:
            raise Violation(f"{share:.0%} of the short-lived records came twice")

    def flood(self):
        """Post more than a link or even its outbox takes, and bound the wait of an urgent record."""
        sites = self.sites
        sender, receiver = self._any_pair()
        if self.rng.random() < 0.3:
            sender.post(sites.texts(PUSH_BYTES_MAX // 35_000, 50_000))
            sender.post(sites.texts(6_000, 20))
        for sale in sites.sales(300):
            sender.post([sale])
        self.world.run(self.rng.uniform(0, 5))

        (alert,) = sender.post(sites.texts(1, priority="5"))
        # One write and the kernel's buffer go first, with the packets' headers, and the router's queue.
        wait_s = 1.1 * (BATCH_BYTES + UNSENT_BYTES) / sites.uplink.bytes_per_s
        wait_s += self.queue_s + self.round_trip_ms / 1000
        if not self.world.run_until(lambda: receiver.has(alert), wait_s):
            raise Violation(f"an urgent record has not reached {receiver} within {wait_s:.1f} s")
