"""Sites that reach only their servers, in virtual time."""

from itertools import combinations

from cluster.protocol import engine_io as io
from tests.sim.host import Host
from tests.sim.world import Machine, World


def walls_between(sites):
    """Return the walls between these sites, each of which is a list of addresses."""
    return {frozenset((a, b)) for one, other in combinations(sites, 2) for a in one for b in other}


def house_walls(*sites):
    """Like `walls_between`, with the numbers of a house's machines. Those at no site are the servers."""
    return walls_between([[f"10.0.0.{n + 1}:7946" for n in site] for site in sites])


class Star:
    """All nodes start at once, and know only the first server. `ended` counts the ends of links."""

    def __init__(self, sites, servers=1, nodes_each=1, mesh=(64, 48)):
        self.ended = 0
        self.world = World(1, (0.005, 0.02), multicast=False, watch=self._count_ends)
        self.world.mesh = mesh
        groups = [[f"10.1.{site}.{n + 1}:7946" for n in range(nodes_each)] for site in range(sites)]
        self.world.walls = walls_between(groups)
        self.servers = [self.start(f"10.0.0.{n + 1}:7946") for n in range(servers)]
        self.sites = [self.start(address) for group in groups for address in group]

    def start(self, address):
        return Host(self.world, Machine(address), ("10.0.0.1:7946",))

    def restart_server(self):
        self.servers[0].crash(power=True)
        self.world.run(5)
        self.servers[0] = self.start(self.servers[0].address)

    def cut(self, host):
        for other in self.world.living():
            self.world.cut |= {(host.address, other.address), (other.address, host.address)}

    def receipt(self, host):
        """Post with `wait=all`. Return how many nodes confirm, and of how many."""
        number = self.world.events
        host.feed(io.WaitStarted(number, [host.submit(str(number), "raw").record.digest], 5.0))
        self.world.run(2)
        (confirmed,), size = host.engine.confirmations.counts(number)
        return confirmed, size

    def _count_ends(self, line):
        if " down " in line or " closes " in line:
            self.ended += 1
