"""The figures that a scenario produces. The first record of each node and its later records are shown
separately.

The first record of a node goes over all links, because there is no tree for it yet. The later records show
how good the tree is. *Redundancy* is the number of unnecessary copies for each necessary one (in papers:
RMR). *Last hop* is the number of links to the node that gets the record last (LDH). Both are also given for
simple flooding.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, fields
from statistics import fmean

from tests.sim.scale import Setup
from tests.sim.scale_overlay import Overlay
from tests.sim.scale_probe import Track


def percentile(values: list[float], percent: float) -> float:
    """Nearest rank; 0.0 without values."""
    rank = max(-(-len(values) * percent // 100), 1)
    return sorted(values)[int(rank) - 1] if values else 0.0


@dataclass(frozen=True, slots=True)
class Wave:
    """Figures for a group of records.

    Attributes:
        records, due, delivered: number of records, of copies that other nodes should get, and of copies that
            arrived.
        redundancy: unnecessary copies for each copy that was needed.
        last_hop_mean, last_hop_max: average and maximum of the largest number of hops of each record.
        flood_hop_mean, flood_hop_max: the same for flooding, for the records for which it was computed.
        stretch_max: largest number of hops, divided by that of flooding, for the worst record.
        p50_ms, p90_ms, p99_ms, max_ms: time from the post to a node, for all deliveries.
        last_p50_ms, last_max_ms: time from the post to the last node, for all records.
        flood_last_ms: the average of this time for flooding.
        announcements_per_copy, bytes_per_copy: announcements, and bytes of copies, announcements and
            requests, for each delivery.
    """

    records: int
    due: int
    delivered: int
    redundancy: float
    last_hop_mean: float
    last_hop_max: int
    flood_hop_mean: float
    flood_hop_max: int
    stretch_max: float
    p50_ms: float
    p90_ms: float
    p99_ms: float
    max_ms: float
    last_p50_ms: float
    last_max_ms: float
    flood_last_ms: float
    announcements_per_copy: float
    bytes_per_copy: float

    @classmethod
    def of(cls, tracks: list[Track], due: Callable[[Track], Iterable[bytes]]) -> Wave:
        """Compute the figures for a group of records.

        Args:
            tracks: what happened to each record.
            due: returns the ids of the nodes that should get a record, without its origin.
        """
        owed = [set(due(t)) - {t.origin} for t in tracks]
        times_ms = [
            [1000 * (t.arrived_s[i] - t.posted_s) for i in nodes if i in t.arrived_s]
            for t, nodes in zip(tracks, owed, strict=True)
        ]
        hops = [
            max((t.hops[i] for i in n if i in t.hops), default=0) for t, n in zip(tracks, owed, strict=True)
        ]
        compared = [(h, t.flooded) for h, t in zip(hops, tracks, strict=True) if t.flooded is not None]
        lasts_ms = [max(times) for times in times_ms if times]
        all_ms = sorted(ms for times in times_ms for ms in times)
        copies = max(sum(len(t.arrived_s) - 1 for t in tracks), 1)
        return cls(
            records=len(tracks),
            due=sum(map(len, owed)),
            delivered=len(all_ms),
            redundancy=sum(t.payloads for t in tracks) / copies - 1 if tracks else 0.0,
            last_hop_mean=fmean(hops) if hops else 0.0,
            last_hop_max=max(hops, default=0),
            flood_hop_mean=fmean(f.last_hops for _, f in compared) if compared else 0.0,
            flood_hop_max=max((f.last_hops for _, f in compared), default=0),
            stretch_max=max((h / max(f.last_hops, 1) for h, f in compared), default=0.0),
            p50_ms=percentile(all_ms, 50),
            p90_ms=percentile(all_ms, 90),
            p99_ms=percentile(all_ms, 99),
            max_ms=percentile(all_ms, 100),
            last_p50_ms=percentile(lasts_ms, 50),
            last_max_ms=percentile(lasts_ms, 100),
            flood_last_ms=fmean(f.last_s for _, f in compared) * 1000 if compared else 0.0,
            announcements_per_copy=sum(t.announced for t in tracks) / copies,
            bytes_per_copy=sum(t.bytes for t in tracks) / copies,
        )


@dataclass(frozen=True, slots=True)
class Report:
    """The result of a scenario.

    Attributes:
        living: number of running nodes at the end.
        first, later: figures for the first record of each origin, and for its later records.
        lost: number of records that no node except their killed origin ever had.
        complete: whether at the end all running nodes held the same records.
        late_s: time until then, after the last post or after the network was repaired.
        settled_s: virtual time from the first start until the links settled.
        overlay: figures about the links when the last record was posted.
        sync_rounds, sync_bytes: reconciliations of all nodes since the links settled, and their traffic.
        bytes_per_node_and_s: all traffic in that time, with pings and messages about members.
        events, virtual_s: number of events and length of the whole simulation.
    """

    scenario: str
    setup: Setup
    living: int
    first: Wave
    later: Wave
    lost: int
    complete: bool
    late_s: float
    settled_s: float
    overlay: Overlay
    sync_rounds: int
    sync_bytes: int
    bytes_per_node_and_s: float
    events: int
    virtual_s: float

    @property
    def delivery_percent(self) -> float:
        due = self.first.due + self.later.due
        return 100 * (self.first.delivered + self.later.delivered) / due if due else 100.0

    def figures(self) -> dict[str, float]:
        figures: dict[str, float] = {"nodes": self.setup.nodes, "delivery_percent": self.delivery_percent}
        for name, wave in (("first", self.first), ("later", self.later)):
            if wave.records:
                figures |= {f"{name}_{f.name}": float(getattr(wave, f.name)) for f in fields(wave)}
        figures |= {
            "living": self.living,
            "lost_with_origin": self.lost,
            "complete": self.complete,
            "late_s": self.late_s,
            "settled_s": self.settled_s,
            "links_min": self.overlay.links_min,
            "links_median": self.overlay.links_median,
            "links_max": self.overlay.links_max,
            "islands": self.overlay.islands,
            "sync_rounds": self.sync_rounds,
            "sync_bytes": self.sync_bytes,
            "bytes_per_node_and_s": self.bytes_per_node_and_s,
            "events": self.events,
            "virtual_s": self.virtual_s,
        }
        return figures


@dataclass(frozen=True, slots=True)
class KillReport:
    """The result of the scenario `origin-dies`.

    Attributes:
        kills, power_losses: number of runs, and of those in which the machine lost power.
        seen: number of runs in which at least one surviving node got the record.
        incomplete: number of runs in which one surviving node got the record, but another did not get it
            within the promised second.
        tail_p50_ms, tail_p99_ms, tail_max_ms: time from the post to the last surviving node that got the
            record.
    """

    scenario: str
    setup: Setup
    kills: int
    seen: int
    incomplete: int
    tail_p50_ms: float
    tail_p99_ms: float
    tail_max_ms: float
    power_losses: int
    overlay: Overlay
    events: int
    virtual_s: float

    def figures(self) -> dict[str, float]:
        return {
            "nodes": self.setup.nodes,
            "kills": self.kills,
            "power_losses": self.power_losses,
            "seen": self.seen,
            "incomplete": self.incomplete,
            "later_p50_ms": self.tail_p50_ms,
            "later_p99_ms": self.tail_p99_ms,
            "later_last_max_ms": self.tail_max_ms,
            "links_min": self.overlay.links_min,
            "links_median": self.overlay.links_median,
            "links_max": self.overlay.links_max,
            "islands": self.overlay.islands,
            "events": self.events,
            "virtual_s": self.virtual_s,
        }
