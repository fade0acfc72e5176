"""Measure the time from a post in one home to the feeds of the server and of the other homes."""

import json
import select
import socket
import time
from contextlib import ExitStack, closing
from statistics import median

from scripts.benches.nodes import TIMEOUT_S, Client, connect, raw_of
from scripts.benches.report import Figures, Step
from tests.hosts.internet import internet

WARM_UP_POSTS = 5
INTERVAL_S = 0.2


def measure_hub(homes: int, posts: int, step: Step) -> Figures:
    """Raises AssertionError if a post does not arrive, or if `?wait=all` does not count every node."""
    step("starting nodes", 0.0)
    with internet(homes) as net, ExitStack() as stack:
        server = net.start_server()
        sender, *others = [net.start_home(number) for number in range(homes)]
        net.wait_known()
        feeds: list[socket.socket] = []
        for node in (server, *others):
            with node.host.space.entered():
                feeds.append(stack.enter_context(connect(node.port)))
            feeds[-1].sendall(b"GET /v1/stream HTTP/1.1\r\nhost: localhost\r\n\r\n")
            feeds[-1].recv(65536)
        with sender.host.space.entered():
            client = stack.enter_context(closing(Client(sender.port)))
        rows: list[list[float]] = []
        for number in range(WARM_UP_POSTS + posts):
            step("posting", number / (WARM_UP_POSTS + posts))
            time.sleep(INTERVAL_S)
            rows.append(_arrivals_ms(client, feeds, f"hub-{number:05d}"))
        client.send("POST", "/v1/records?wait=all&timeout=15s", b'{"raw": "to all"}')
        reach = json.loads(client.receive()[1])["reach"]
        if (reach["ok"], reach["of"]) != (homes + 1, homes + 1):
            raise AssertionError(f"not all {homes + 1} nodes confirmed a post: {reach}")
    to_server, *to_homes = zip(*rows[WARM_UP_POSTS:], strict=True)
    server_ms, homes_ms = median(to_server), [ms for home in to_homes for ms in home]
    return {
        "homes_p50_ratio": median(homes_ms) / server_ms,
        "homes_max_ratio": max(homes_ms) / server_ms,
        "server_p50_ms": server_ms,
        "server_max_ms": max(to_server),
        "homes_p50_ms": median(homes_ms),
        "slowest_home_p50_ms": max(map(median, to_homes)),
        "homes_max_ms": max(homes_ms),
        "confirmed_nodes": reach["ok"],
    }


def _arrivals_ms(client: Client, feeds: list[socket.socket], id: str) -> list[float]:
    """Post one record, and return how long it took to appear in each feed."""
    body = json.dumps({"id": id, "raw": raw_of(id)}).encode()
    waiting, took_ms = dict.fromkeys(feeds, b""), dict[socket.socket, float]()
    start_s = time.perf_counter()
    client.send("POST", "/v1/records", body)
    while waiting:
        readable = select.select(list(waiting), [], [], TIMEOUT_S)[0]
        now_s = time.perf_counter()
        if not readable or now_s - start_s > TIMEOUT_S:
            raise AssertionError(f"{id} did not reach {len(waiting)} nodes")
        for feed in readable:
            waiting[feed] += feed.recv(65536)
            if id.encode() in waiting[feed]:
                took_ms[feed] = (now_s - start_s) * 1000
                del waiting[feed]
    client.receive()
    return [took_ms[feed] for feed in feeds]
