"""The broadcast task of Gossip Glomers (https://fly.io/dist-sys/3d/): few messages and low latency at once.

Every packet takes exactly as long, and clients post 50 records a second to random nodes. The task makes 100
operations a second, of which half are reads. A read needs no message here.
"""

from dataclasses import asdict, dataclass

from tests.sim.scale import Cluster
from tests.sim.scale_report import percentile
from tests.sim.scale_scenarios import REST_S_MAX

RECORDS_PER_S = 50
# The messages that carry, announce or request records.
ABOUT_RECORDS = ("Push", "Page", "IHave", "Want", "Fetch", "Reconcile", "Reconciled")


@dataclass(frozen=True, slots=True)
class GlomersReport:
    """The result. `healed_s` runs from the end of the partition until all nodes had all older records."""

    nodes: int
    complete: bool
    messages_per_record: float
    pings_per_record: float
    signs_of_life_per_record: float
    later_last_p50_ms: float
    later_last_max_ms: float
    healed_s: float

    def figures(self) -> dict[str, float]:
        return asdict(self)


def glomers(cluster: Cluster) -> GlomersReport:
    """Post records. From the second second on, the cluster is cut into halves for `seconds` of the setup."""
    setup, world, probe = cluster.setup, cluster.world, cluster.probe
    world.delay_s = (setup.link_ms / 1000, setup.link_ms / 1000)
    cluster.run(10, "settling")
    probe.reset()
    hosts, heal_s = world.living(), world.now_s + 1 + setup.seconds
    if setup.seconds:
        world.at(world.now_s + 1, lambda: world.sides.update({h.address: n % 2 for n, h in enumerate(hosts)}))
        world.at(heal_s, world.sides.clear)
    origins = cluster.rng.choices(hosts, k=setup.records)
    cluster.post_by_turns(origins, setup.records, setup.records / RECORDS_PER_S, compare=False)
    tracks = probe.tracks.values()
    complete = cluster.run_until(
        lambda: all(len(t.arrived_s) == len(hosts) for t in tracks),
        setup.seconds + REST_S_MAX,
        "repairing",
        0.1,
    )
    cluster.run(2, "counting late messages")
    last_ms = [(max(t.arrived_s.values()) - t.posted_s) * 1000 for t in tracks]
    whole_s = max(max(t.arrived_s.values()) for t in tracks if t.posted_s <= heal_s)
    return GlomersReport(
        len(hosts),
        complete,
        sum(probe.messages[name] for name in ABOUT_RECORDS) / len(tracks),
        (probe.messages["Ping"] + probe.messages["Pong"]) / len(tracks),
        probe.messages["Alive"] / len(tracks),
        percentile(last_ms, 50),
        percentile(last_ms, 100),
        max(whole_s - heal_s, 0.0) if setup.seconds else 0.0,
    )
