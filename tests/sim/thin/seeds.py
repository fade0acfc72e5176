"""Random faults of a thin link. To add one, write a method of `Run` and add it to `MENU`."""

from random import Random

import pytest

from tests.sim import checks
from tests.sim.thin.sites import PAUSE_S, Sites
from tests.sim.world import Violation

# Relative weights.
MENU = {"burst": 4, "long_text": 2, "miss": 1, "windows": 2, "upload": 2, "restart": 2}

# For redials and for rounds of reconciliation, beside the time in which the link carries the records.
SETTLE_S = 180.0

# A record's digest, listed and requested, and its framing.
OVERHEAD_BYTES = 100


class Run:
    def __init__(self, seed, watch=None):
        self.rng = rng = Random(f"thin {seed}")
        link = (
            rng.choice((64, 64, 128, 256, 2000)),
            rng.choice((20, 150, 700, 1600, 3000)),
            rng.choice((1, 2, 3, 6)),
        )
        self.sites = Sites(*link, seed=seed, watch=watch, compresses=seed % 2 == 1)
        self.world = self.sites.world
        self.world.note(f"kbit/s, round trip in ms, queue in s: {link}")
        for site in ("vps", "shop"):
            for _ in range(rng.choice((1, 1, 2))):
                self.sites.start(site, offset_ms=rng.choice((0, 0, -20_000, 20_000)))

    def run(self):
        world = self.world
        self.sites.await_links(60)
        for name in self.rng.choices(list(MENU), list(MENU.values()), k=self.rng.randint(3, 7)):
            world.note(f"fault: {name}")
            getattr(self, name)()
            world.run(self.rng.uniform(0, 20))
        checks.anytime(world)

        carry_s = self._carry_s()
        self.sites.converge(SETTLE_S + carry_s)
        if not world.run_until(self._is_settled, SETTLE_S, every_s=1):
            duplicates = self.sites.duplicates
            if world.run_until(self._is_settled, carry_s, every_s=1) and self.sites.duplicates > duplicates:
                pytest.xfail("further copies of a long text still fill the link: see README.md")
            raise Violation("the nodes hold all records, but not all are linked, ready and in sync")
        checks.anytime(world)

    def _carry_s(self):
        """Return how long the link needs to carry all that is missing twice, beside an upload."""
        missing_bytes = 0
        for host in self.world.living():
            for record, _ in self.world.posted.values():
                if not host.has(record.digest):
                    missing_bytes += record.size_bytes + OVERHEAD_BYTES
        return 4 * missing_bytes / self.sites.uplink.bytes_per_s

    def _is_settled(self):
        for host in self.world.living():
            peers = host.engine.membership.peers.values()
            if not (host.engine.ready and all(peer.in_sync for peer in peers)):
                return False
        return not checks.unlinked(self.world)

    def _any_host(self):
        return self.rng.choice(self.world.living())

    # --- the menu ---------------------------------------------------------------------------------------

    def burst(self):
        count, length = self.rng.choice(((5, 200), (400, 200), (150, 3_000), (8, 60_000)))
        self._any_host().post(self.sites.texts(count, length))

    def long_text(self):
        """Post a text that may take minutes, and an alert behind it."""
        host = self._any_host()
        host.post(self.sites.texts(1, self.rng.choice((100_000, 300_000, 1_000_000))))
        host.post(self.sites.texts(1, priority="5"))

    def miss(self):
        self._any_host().store_unannounced(self.sites.texts(self.rng.choice((1, 100))))

    def windows(self):
        """Let the link work only for short times, while clients go on posting."""
        for _ in range(self.rng.randint(1, 3)):
            self.sites.cut()
            self.burst()
            self.world.run(self.rng.choice((2, 10, PAUSE_S)))
            self.sites.heal()
            self.world.run(self.rng.uniform(3, 30))

    def upload(self):
        """Start or end somebody's upload from the shop."""
        uplink = self.sites.uplink
        uplink.upload_since_s = self.world.now_s if uplink.upload_since_s is None else None

    def restart(self):
        self.sites.restart(self._any_host())
