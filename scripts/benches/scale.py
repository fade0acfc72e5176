"""Run many real nodes on one machine: form a cluster, leave it idle, post to it, and kill a part of it.

The nodes find each other by multicast, in a network namespace of their own. They share this machine's cores,
so a latency is mostly the CPU time of all nodes together. Every node's subscriber must get each timed record.

`join_stages` measures what the growth of a full mesh costs the nodes that are already in it.
"""

import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from statistics import median

from cluster.files import routes
from cluster.membership.member_list import FACT_S
from scripts.benches.idle import SETTLE_S, idle_cost
from scripts.benches.latency import Rig, subscribe, time_post
from scripts.benches.load import post_request
from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import Totals, bench_cluster, connect, listens, raw_of
from scripts.benches.report import Figures, Step
from tests.processes import Cluster, NodeProcess, cluster, wait_until

# Each node tells all others once in this time that it is alive.
IDLE_S = FACT_S

WARM_UP_POSTS = 5
POST_PAUSE_S = 0.3
BATCH_RECORDS = 1_000
KILLED_SHARE = 0.3
TIMEOUT_S = 180.0

# So many nodes start at once.
NEWCOMERS = 4
# With the newcomers, this is the default `--mesh-max`.
JOINED_MAX = 60
# The last work that a newcomer causes is the new routes of files.
AFTER_JOIN_S = routes.SETTLE_S + 1.0


def scale_stages(count: int, mesh_max: int, posts: int, step: Step) -> Iterator[Figures]:
    with bench_cluster("--mesh-max", str(mesh_max)) as made, ExitStack() as sockets:
        nodes, cores = made.nodes, os.cpu_count() or 1
        began_s = time.monotonic()
        for number in range(count):
            step("starting nodes", number / count / 2)
            made.add()
            # If all nodes imported their modules at once, the first to run would be starved of CPU time.
            if len(nodes) >= cores:
                wait_until(lambda: _is_up(nodes[-cores]), "a node has started")
        wait_until(lambda: all(map(_is_up, nodes[-cores:])), "the last nodes have started")
        yield {
            "start_s": time.monotonic() - began_s,
            "form_s": _wait_for_all(nodes, members=count, ready=True),
        }

        time.sleep(SETTLE_S)
        idle = idle_cost(nodes, IDLE_S, step)
        yield {
            "links_median": median(len(node.peers) for node in nodes),
            "idle_bytes_per_s": idle["node_bytes_per_s"],
            "idle_cpu_percent": idle["cpu_percent_median"],
            "idle_rss_mb": idle["rss_mb_median"],
        }

        step("posting", 0.7)
        subscribers = {node.port: subscribe(sockets, node.port) for node in nodes}

        def post(number: int, living: Sequence[NodeProcess]) -> float:
            with connect(living[0].port) as client:
                rig = Rig([], [client], [subscribers[node.port] for node in living], post_request)
                taken_ms = time_post(rig, number, 1)
            time.sleep(POST_PAUSE_S)
            return taken_ms

        for number in range(WARM_UP_POSTS):
            post(number, nodes)
        held = WARM_UP_POSTS + posts
        before = Totals.read(nodes)
        taken_ms = [post(number, nodes) for number in range(WARM_UP_POSTS, held)]
        # Nodes count member facts as records, and a large cluster sends more facts than this bench posts.
        # So count only duplicates. These include the duplicates of facts, so the result is an upper bound.
        duplicates = Totals.read(nodes).duplicates - before.duplicates
        yield {
            "last_p50_ms": median(taken_ms),
            "last_max_ms": max(taken_ms),
            "copies_per_node": 1 + duplicates / posts / (count - 1),
        }

        step("killing nodes", 0.8)
        killed = Random(0).sample(nodes[1:], round(count * KILLED_SHARE))
        survivors = [node for node in nodes if node not in killed]
        for node in killed:
            node.signal(signal.SIGKILL)
        killed_s = time.monotonic()
        yield {"killed": len(killed), "crash_last_ms": post(held, survivors)}
        sockets.close()
        _wait_for_all(survivors, members=len(survivors))
        yield {"crash_known_s": time.monotonic() - killed_s}

        began_s = time.monotonic()
        survivors[0].post_batch([raw_of("batch/000")] * BATCH_RECORDS, "batch/")
        _wait_for_all(survivors, records=held + 1 + BATCH_RECORDS)
        yield {"batch_s": time.monotonic() - began_s}


def join_stages(sizes: Sequence[int], code: Path | None, step: Step) -> Iterator[Figures]:
    """Grow a full mesh, and yield the CPU time that a newcomer costs each older node at these rising sizes.

    `join_N_ms` leaves out what the node would have needed idle. `code` is another checkout to measure.
    """
    with cluster() if code else bench_cluster() as made:
        made.code = code or made.code
        for size in sizes:
            while len(made.nodes) < size:
                step("starting nodes", len(made.nodes) / sizes[-1])
                _add_nodes(made, min(NEWCOMERS, size - len(made.nodes)))
            time.sleep(AFTER_JOIN_S)
            older = list(made.nodes)
            # Pings come in rounds, so a short time would catch one round too many or too few.
            idle_cpu_s, idle_s = _cpu_during(older, partial(time.sleep, IDLE_S))
            cpu_s, taken_s = _cpu_during(older, partial(_add_nodes, made, NEWCOMERS, AFTER_JOIN_S))
            yield {
                f"join_{size}_ms": (cpu_s - idle_cpu_s * taken_s / idle_s) / NEWCOMERS * 1000,
                f"join_{size}_with_idle_ms": cpu_s / NEWCOMERS * 1000,
            }


def _add_nodes(made: Cluster, count: int, settle_s: float = 0.0) -> None:
    """Start nodes, and wait until they are linked with all. The older nodes get no request meanwhile."""
    newcomers = [made.add() for _ in range(count)]
    for node in newcomers:
        node.wait_ready()
    others = len(made.nodes) - 1
    wait_until(lambda: all(len(n.peers) == others for n in newcomers), "the mesh is full", TIMEOUT_S)
    time.sleep(settle_s)


def _cpu_during(nodes: Sequence[NodeProcess], action: Callable[[], None]) -> tuple[float, float]:
    """Return the mean CPU time of the nodes during `action`, and its duration, in seconds."""
    began_s, before_s = time.monotonic(), sum(exact_cpu_s(node.pid) for node in nodes)
    action()
    cpu_s = sum(exact_cpu_s(node.pid) for node in nodes) - before_s
    return cpu_s / len(nodes), time.monotonic() - began_s


def _is_up(node: NodeProcess) -> bool:
    assert node.process.poll() is None, f"a node has ended: {node.log.read_text()}"
    return listens(node.port) and node.ask("GET", "/healthz").status == 200


def _wait_for_all(nodes: Sequence[NodeProcess], **fields: object) -> float:
    """Wait until `/v1/node` has shown these fields on each node, and return the seconds."""

    def shows(node: NodeProcess) -> bool:
        return fields.items() <= node.get("/v1/node").items()

    return sum(wait_until(partial(shows, node), f"each node shows {fields}", TIMEOUT_S) for node in nodes)
