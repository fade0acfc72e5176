"""Measure two ways into a node: the Redis door, and `dayfly post --lines`."""

import socket
import time

from api.redis.resp import array
from node.client import Client
from scripts.benches.machine import cpu_s, rss_mb
from scripts.benches.report import Figures, Step
from tests.node.commands import COMMAND
from tests.processes import cluster, free_port, wait_until
from tests.programs import running

REDIS_REQUIRED = {"us_per_publish": 200.0}
"""That is 5,000 publishes a second."""

LINES_REQUIRED = {"lost_or_misplaced": 0.0, "behind_s": 1.0, "memory_growth_mb": 2.0}


def measure_redis(thousands: int, step: Step) -> Figures:
    """Publish on one connection, a thousand messages at a time, until a second node has all."""
    port, batch = free_port(), array(["PUBLISH", "bench", "x" * 100]) * 1000
    with cluster() as made:
        node, other = made.add("--redis", str(port)), made.add()
        made.wait_linked()
        began_s, before_s = time.monotonic(), cpu_s(node.pid)
        with socket.create_connection(("127.0.0.1", port)) as line, line.makefile("rb") as answers:
            for done in range(thousands):
                step("publishing", done / thousands)
                line.sendall(batch)
                if answers.read(4000) != b":0\r\n" * 1000:
                    raise AssertionError("the node has refused a message")
        wait_until(lambda: other.records == thousands * 1000, "the second node has all")
        took_s, used_s = time.monotonic() - began_s, cpu_s(node.pid) - before_s
    return {
        "publishes_per_s": thousands * 1000 / took_s,
        "us_per_publish": took_s * 1000 / thousands,
        "cpu_us_per_publish": used_s * 1000 / thousands,
    }


def measure_lines(per_s: int, seconds: int, step: Step) -> Figures:
    """Write lines like those of a log into the command, a hundred times a second. Then read all records."""
    count, memory_mb = per_s // 100, list[float]()
    with cluster() as made, running(*COMMAND, "post", "--lines", "--node", made.start(1)[0].url) as (post, _):
        assert post.stdin is not None
        began_s = time.monotonic()
        for tick in range(seconds * 100):
            time.sleep(max(began_s + tick / 100 - time.monotonic(), 0))
            post.stdin.write("".join(_line(tick * count + n) + "\n" for n in range(count)).encode())
            if tick % 100 == 99:
                step("posting", tick / 100 / seconds)
                memory_mb.append(rss_mb(post.pid))
        post.communicate()
        behind_s = time.monotonic() - began_s - seconds
        right = sum(record.raw == _line(n) for n, record in enumerate(Client(made.nodes[0].url).list()))
    return {
        "lost_or_misplaced": seconds * 100 * count - right,
        "behind_s": behind_s,
        "memory_mb": max(memory_mb),
        "memory_growth_mb": max(memory_mb) - memory_mb[seconds // 10],
    }


def _line(number: int) -> str:
    return f"Dec 24 12:00:00 web1 backup[4711]: copied /srv/data/archive/part-{number:08}.tar in 12 ms"
