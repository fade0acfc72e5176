"""A node that is linked with its peer, and never becomes ready."""

from contextlib import contextmanager

from cluster.engine.readiness import Readiness
from tests.processes import cluster, wait_until
from tests.system.durable import wait_answers

NO_HOLDS = {"api.routes.catching_up.HOLD_S": 0, "api.routes.catching_up.READ_HOLD_S": 0}


def never_ready():
    Readiness.tick = lambda self, now: []
    Readiness.awaits_copy = True


@contextmanager
def copying_pair(holds=NO_HOLDS):
    """Yield a ready node, and a linked one whose copy never ends."""
    with cluster() as c:
        peer = c.add(multicast=False).wait_ready()
        peer.ask("PUT", "/v1/series/home/door", "open")
        peer.ask("PUT", "/v1/files/held.txt", "bytes")
        peer.ask("POST", "/alerts", "disk full")
        c.constants = holds
        node = c.add("--join", peer.get("/v1/node")["peer"], multicast=False)
        node.kill()
        node.prepare = never_ready
        wait_answers(node.start())
        wait_until(lambda: node.records == peer.records, "the records have arrived")
        yield peer, node
