"""Measure the CPU time of posts and of whole listings, below and above the memory for records.

All nodes have a data directory and get the same records. They take short turns, so that other load on the
machine affects all alike. A ratio is the median of the turns' ratios to the first node.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from statistics import median

from scripts.benches.day.nodes import LISTINGS, day_cluster, read_listing
from scripts.benches.day.records import SMALL_BUDGET, Shape, fill
from scripts.benches.load import Connection, post_request
from scripts.benches.machine import exact_cpu_s
from scripts.benches.posts import post_in_waves
from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess

TEXT_BYTES_MAX = 60_000_000
LARGE_BUDGET = (SMALL_BUDGET[0], "4GiB")
CONNECTIONS = 16
POST_TURNS, LISTING_TURNS = 15, 5

# What a node has to do in one turn, given its port.
Work = Callable[[int], None]


def measure_cpu(shape: Shape, records: int, release: str, step: Step) -> Figures:
    held = min(records, TEXT_BYTES_MAX // shape.text_bytes)
    settings = {"release": (release, ())} if release else {}
    settings |= {"below": ("", LARGE_BUDGET), "above": ("", SMALL_BUDGET)}
    nodes: dict[str, NodeProcess] = {}
    figures: dict[str, float] = {}
    with ExitStack() as stack:
        step("filling", 0.0)
        for name, (code, budget) in settings.items():
            made, folder = stack.enter_context(day_cluster(code))
            nodes[name] = made.add("--data-dir", folder, *budget, multicast=False).wait_ready()
            fill(nodes[name].port, shape, range(held))
        for listing in LISTINGS:
            step(listing, 0.3)
            read = partial(read_listing, listing=listing, records=held)
            figures |= _compare(listing, nodes, [read] * LISTING_TURNS, held)
        for name, post, count in (("post", _post_singly, min(held // 20, 400)), ("batch", fill, held // 30)):
            step(name, 0.6)
            firsts = range(held, held + POST_TURNS * count, count)
            turns = [partial(post, shape=shape, numbers=range(first, first + count)) for first in firsts]
            figures |= _compare(name, nodes, turns, count)
            held = firsts.stop
    return figures


def _compare(what: str, nodes: dict[str, NodeProcess], turns: list[Work], records: int) -> Figures:
    """Return the first node's CPU time for each of a turn's `records`, and the ratios of the other nodes."""
    used_s: dict[str, list[float]] = {name: [] for name in nodes}
    for work in turns:
        for name, node in nodes.items():
            before_s = exact_cpu_s(node.pid)
            work(node.port)
            used_s[name].append(exact_cpu_s(node.pid) - before_s)
    first, *others = nodes
    figures = {f"{what}_{first}_us": median(used_s[first]) * 1e6 / records}
    for name in others:
        pairs = zip(used_s[name], used_s[first], strict=True)
        figures[f"{what}_{name}_ratio"] = median(own_s / first_s for own_s, first_s in pairs)
    return figures


def _post_singly(port: int, shape: Shape, numbers: range) -> None:
    connections = [Connection(port) for _ in range(CONNECTIONS)]
    post_in_waves(connections, [post_request(shape.signed(number)) for number in numbers])
    for connection in connections:
        connection.socket.close()
