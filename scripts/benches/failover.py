"""Measure what a program notices when its server fails, with Dayfly's client and with nats-py.

Three servers and the programs have a host each. The subject knows all servers, and begins with the first. A
witness uses only the third. Each of the two posts five records a second, and receives those of the other.
"""

import asyncio
import os
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    ExitStack,
    asynccontextmanager,
    closing,
    contextmanager,
    suppress,
)
from dataclasses import dataclass, field
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from typing import Any

import nats
import nats.errors
from nats.aio.msg import Msg

from dayfly.client import Client
from scripts.benches.nodes import TIMEOUT_S, listens
from scripts.benches.report import Figures, Step
from tests.hosts.network import Host, Network
from tests.hosts.nodes import HTTP_PORT, HostCluster
from tests.processes import wait_until

INTERVAL_S = 0.2
NATS_PORT = 4222
ROUTE_PORT = 6222

# After the fault has ended, a record that takes longer than this is lost. JetStream redelivers after 30 s.
RECOVERY_S = 35.0


@dataclass
class Flow:
    """The records of one topic: those whose post succeeded, and each arrival with its time."""

    topic: str
    posted: set[str] = field(default_factory=set[str])
    arrivals: list[tuple[float, str]] = field(default_factory=list[tuple[float, str]])

    def arrive(self, text: str) -> None:
        self.arrivals.append((time.monotonic(), text))

    def lost(self) -> int:
        return len(self.posted - {text for _, text in self.arrivals})

    def repeated(self) -> int:
        return len(self.arrivals) - len({text for _, text in self.arrivals})


Post = Callable[[str], Awaitable[object]]

# Takes the servers, the topic to post to, and the flow to receive.
Program = Callable[[Sequence[Host], str, Flow], AbstractAsyncContextManager[Post]]


def measure_failover(system: str, fault: str, fault_s: float, step: Step) -> Figures:
    step("starting servers", 0.0)
    program: Program = _dayfly_program if system == "dayfly" else partial(_nats_program, system)
    with closing(Network(4)) as net:
        servers = _dayfly_servers if system == "dayfly" else partial(_nats_servers, system == "jetstream")
        with servers(net.hosts[:3]) as first_pid, net.hosts[3].space.entered():
            step(fault, 0.3)
            return asyncio.run(_observe(program, net, partial(_faulty, fault, net, first_pid), fault_s))


async def _observe(program: Program, net: Network, faulty: Callable[[], Any], fault_s: float) -> Figures:
    posts, watched = Flow("posts"), Flow("watched")
    returns_s: list[float] = []
    stop = asyncio.Event()

    async def keep_posting(post: Post, flow: Flow) -> None:
        for number in count():
            await post(str(number))
            flow.posted.add(str(number))
            if flow is posts:
                returns_s.append(time.monotonic())
            await asyncio.sleep(INTERVAL_S)
            if stop.is_set():
                return

    async with (
        program(net.hosts[:3], posts.topic, watched) as subject,
        program(net.hosts[2:3], watched.topic, posts) as witness,
    ):
        await asyncio.sleep(2)  # NATS needs a moment to spread subscriptions.
        posting = asyncio.gather(keep_posting(subject, posts), keep_posting(witness, watched))
        await asyncio.sleep(2)
        if not (posts.arrivals and watched.arrivals):
            raise AssertionError("no record arrived before the fault")
        with faulty():
            began_s = time.monotonic()
            await asyncio.sleep(fault_s)
        stop.set()
        for _ in range(round(RECOVERY_S / INTERVAL_S)):
            if posting.done() and not (posts.lost() or watched.lost()):
                break
            await asyncio.sleep(INTERVAL_S)
        await asyncio.wait_for(posting, TIMEOUT_S)
        await asyncio.sleep(3)  # for repeats

    def longest_gap_s(times_s: Sequence[float]) -> float:
        during = [each - began_s for each in times_s if 0 < each - began_s < fault_s]
        return max(later - earlier for earlier, later in pairwise([0, *during, fault_s]))

    return {
        "records": len(posts.posted) + len(watched.posted),
        "lost": posts.lost() + watched.lost(),
        "repeated": posts.repeated() + watched.repeated(),
        "posts_return_s": longest_gap_s(returns_s),
        "posts_arrive_s": longest_gap_s([at_s for at_s, _ in posts.arrivals]),
        "watch_s": longest_gap_s([at_s for at_s, _ in watched.arrivals]),
    }


@contextmanager
def _faulty(fault: str, net: Network, pid: int) -> Generator[None]:
    """Make the first server fail until the block ends. A killed one stays dead."""
    first, *peers, _ = net.hosts
    if fault == "killed":
        os.kill(pid, signal.SIGKILL)
    elif fault == "frozen":
        os.kill(pid, signal.SIGSTOP)
    elif fault == "black-holed":
        net.split([first])
    else:
        for peer in peers:
            net.cut(first, peer)
            net.cut(peer, first)
    yield
    net.heal()
    if fault == "frozen":
        os.kill(pid, signal.SIGCONT)


@contextmanager
def _dayfly_servers(hosts: Sequence[Host]) -> Generator[int]:
    with closing(HostCluster()) as cluster:
        nodes = [cluster.add_on(host) for host in hosts]
        cluster.wait_linked()
        yield nodes[0].pid


@asynccontextmanager
async def _dayfly_program(hosts: Sequence[Host], topic: str, received: Flow) -> AsyncGenerator[Post]:
    urls = [f"http://{host.address}:{HTTP_PORT}" for host in hosts]
    with Client(*urls) as client, client.watch(prefix=f"{received.topic}/") as watch:

        def follow() -> None:
            for record in watch:
                received.arrive(record.raw)

        threading.Thread(target=follow, daemon=True).start()
        yield lambda text: asyncio.to_thread(client.post, text, prefix=f"{topic}/")


@contextmanager
def _nats_servers(has_jetstream: bool, hosts: Sequence[Host]) -> Generator[int]:
    routes = ",".join(f"nats://{host.address}:{ROUTE_PORT}" for host in hosts)
    pids: list[int] = []
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        for host in hosts:
            line = [
                "nats-server",
                "--name",
                f"host{host.number}",
                "--cluster_name",
                "bench",
                "--no_advertise",
            ]
            line += ["--cluster", f"nats://{host.address}:{ROUTE_PORT}", "--routes", routes]
            if has_jetstream:
                line += ["--jetstream", "--store_dir", str(Path(folder) / host.address)]
            with host.space.entered():
                server = stack.enter_context(subprocess.Popen(line, stderr=subprocess.DEVNULL))
                stack.callback(server.kill)
                wait_until(lambda: listens(NATS_PORT), "nats-server listens")
            pids.append(server.pid)
        yield pids[0]


@asynccontextmanager
async def _nats_program(
    system: str, hosts: Sequence[Host], topic: str, received: Flow
) -> AsyncGenerator[Post]:
    """`nats` has the defaults. The others ping each second, and so notice a silence as soon as Dayfly."""

    async def receive(message: Msg) -> None:
        received.arrive(message.data.decode())

    async def ignore(error: Exception) -> None:
        pass

    pings: dict[str, Any] = {} if system == "nats" else {"ping_interval": 1}
    urls = [f"nats://{host.address}:{NATS_PORT}" for host in hosts]
    client = await nats.connect(urls, dont_randomize=True, error_cb=ignore, **pings)
    try:
        if system == "jetstream":
            streams = client.jetstream(timeout=2)
            await _insist(
                lambda: streams.add_stream(name="bench", subjects=["posts", "watched"], num_replicas=3)
            )
            await _insist(lambda: streams.subscribe(received.topic, durable=received.topic, cb=receive))
            yield lambda text: _insist(
                lambda: streams.publish(topic, text.encode(), headers={"Nats-Msg-Id": topic + text})
            )
        else:
            await client.subscribe(received.topic, cb=receive)
            yield lambda text: client.publish(topic, text.encode())
    finally:
        with suppress(OSError, nats.errors.Error):
            await asyncio.wait_for(client.close(), 2)


async def _insist(call: Callable[[], Awaitable[object]]) -> None:
    """Repeat a request to JetStream until it succeeds, which nats-py leaves to the program."""
    async with asyncio.timeout(300):
        while True:
            try:
                await call()
                return
            except nats.errors.Error, TimeoutError:
                await asyncio.sleep(INTERVAL_S)
