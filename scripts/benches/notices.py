"""Measure how soon the remaining nodes report machines that fail at the same moment.

All nodes have `--down-after 10s`. A measurement fails if a notice is missing, or names a running machine.
"""

import tempfile
import time
from collections import Counter
from contextlib import closing
from unittest.mock import patch

from cluster.engine.contacts import WAKING_S
from scripts.benches.nodes import key_options
from scripts.benches.report import Figures, Step
from tests.hosts.network import Network
from tests.hosts.nodes import host_cluster
from tests.processes import wait_until
from tests.sim.host import Host
from tests.sim.members.fleet import TOLD_S_MAX, WAIT_S, Fleet

# The last notice has reached all simulated nodes after this time.
SPREAD_S = 3.0


def measure_real(count: int, failing: int, mesh_max: int, step: Step) -> Figures:
    options = ("--mesh-max", str(mesh_max), "--down-after", f"{WAIT_S}s")
    with (
        tempfile.TemporaryDirectory() as folder,
        key_options(True) as key,
        closing(Network(count)) as net,
        host_cluster(*options, *key) as made,
    ):
        step("starting nodes", 0.0)
        nodes = [made.add_on(host, "--data-dir", f"{folder}/{host.number}") for host in net.hosts]
        made.wait_listening()
        wait_until(lambda: all(n.get("/v1/node")["members"] == count for n in nodes), "all are members", 120)
        # A node that has just started is more patient with missing machines.
        time.sleep(WAKING_S)

        step("waiting for notices", 0.7)
        victims, witness = nodes[:failing], nodes[-1]
        # The cables go first, so that no peer sees its connection close.
        net.split(node.host for node in victims)
        failed_s = time.monotonic()
        for node in victims:
            node.kill()
        expected = sorted(f"host{node.host.number} is down" for node in victims)
        wait_until(
            lambda: sorted(record["raw"] for record in witness.listing()) == expected,
            f"a node lists exactly {expected}",
            TOLD_S_MAX,
        )
        return {"last_notice_s": time.monotonic() - failed_s}


def measure_simulated(count: int, failing: int, mesh_max: int, step: Step) -> Figures:
    step("starting nodes", 0.0)
    fleet = Fleet(count, mesh_max)
    fleet.run(WAKING_S)

    step("waiting for notices", 0.7)
    with patch.object(Host, "receive", autospec=True, side_effect=Host.receive) as receive:
        last_notice_s = fleet.die(*fleet.boxes[:failing])
        fleet.run(SPREAD_S)
    received = Counter(type(call.args[-1]).__name__ for call in receive.call_args_list)
    return {
        "last_notice_s": last_notice_s,
        "suspicion_messages": received["MemberStates"],
        "registry_messages": received["RegistryEntries"],
    }
