"""Run many real nodes on one machine: form a cluster, leave it idle, post to it, and kill a part of it.

The nodes find each other by multicast, in a network namespace of their own. They share this machine's cores,
so a latency is mostly the CPU time of all nodes together. Every node's subscriber must get each timed record.
"""

import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from random import Random
from statistics import median

from cluster.membership.member_list import FACT_S
from scripts.benches.idle import SETTLE_S, idle_cost
from scripts.benches.latency import Rig, subscribe, time_post
from scripts.benches.load import post_request
from scripts.benches.nodes import Totals, bench_cluster, connect, listens, raw_of
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess, wait_until

# Each node tells all others once in this time that it is alive.
IDLE_S = FACT_S

WARM_UP_POSTS = 5
POST_PAUSE_S = 0.3
BATCH_RECORDS = 1_000
KILLED_SHARE = 0.3
TIMEOUT_S = 180.0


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


def _is_up(node: NodeProcess) -> bool:
    assert node.process.poll() is None, f"a node has ended: {node.log.read_text()}"
    return listens(node.port) and node.ask("GET", "/healthz").status == 200


def _wait_for_all(nodes: Sequence[NodeProcess], **fields: object) -> float:
    """Wait until `/v1/node` has shown these fields on each node, and return the seconds."""

    def shows(node: NodeProcess) -> bool:
        return fields.items() <= node.get("/v1/node").items()

    return sum(wait_until(partial(shows, node), f"each node shows {fields}", TIMEOUT_S) for node in nodes)
