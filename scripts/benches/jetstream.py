"""Measure the CPU time of three servers for one acknowledged record on disk: JetStream and Dayfly.

JetStream has three replicas in files, and gets the records with `Nats-Msg-Id` at the stream's leader, over
one connection. Dayfly needs a connection for each post in flight, and takes 1,000 as one batch.
"""

import asyncio
import io
import json
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, redirect_stdout
from functools import partial
from pathlib import Path
from typing import NamedTuple

import nats

from scripts.benches.machine import exact_cpu_s
from scripts.benches.nodes import Client, batch_of, bench_cluster
from scripts.benches.report import Case, Figures, Step
from scripts.benches.throughput import BATCH_RECORDS
from storage.journal.writer import DEFER_S_MAX
from tests.dayfly.bridges.nats_servers import nats_servers

# Peers defer their commits, which must be counted too.
SETTLE_S = DEFER_S_MAX + 0.5


class Load(NamedTuple):
    """A wave of `in_flight` records is sent when all of the last one are acknowledged."""

    waves: int
    in_flight: int
    pause_s: float = 0.0


LOADS = {
    "ten_a_second_cpu_us": Load(100, 1, 0.1),
    "one_by_one_cpu_us": Load(500, 1),
    "32_in_flight_cpu_us": Load(60, 32),
    "1000_in_flight_cpu_us": Load(20, BATCH_RECORDS),
}


def jetstream_cases() -> list[Case]:
    return [
        Case("JetStream", _measure_jetstream),
        Case("dayfly", partial(_measure_dayfly, "")),
        Case("dayfly, wait=2", partial(_measure_dayfly, "?wait=2")),
    ]


def _costs(pids: list[int], send: Callable[[Load, list[bytes]], None], step: Step) -> Figures:
    """Send each load, as one NDJSON text for each wave."""
    figures = {}
    for number, (name, load) in enumerate(LOADS.items()):
        step("posting", number / len(LOADS))
        waves = [batch_of(f"{number}-{wave}", 0, load.in_flight) for wave in range(load.waves)]
        before_s = sum(map(exact_cpu_s, pids))
        send(load, waves)
        time.sleep(SETTLE_S)
        figures[name] = (sum(map(exact_cpu_s, pids)) - before_s) * 1e6 / (load.waves * load.in_flight)
    return figures


def _require_all(held: int) -> None:
    sent = sum(load.waves * load.in_flight for load in LOADS.values())
    if held != sent:
        raise AssertionError(f"a server holds {held} of {sent} records")


def _measure_jetstream(step: Step) -> Figures:
    with (
        redirect_stdout(io.StringIO()),  # `running` prints each program's log.
        tempfile.TemporaryDirectory() as folder,
        nats_servers(Path(folder), count=3) as servers,
    ):
        servers.stream(storage="file")
        leader = int(servers.info()["cluster"]["leader"])
        pids = [program.process.pid for program in servers.programs.values()]
        figures = _costs(pids, lambda load, waves: asyncio.run(_publish(leader, load, waves)), step)
        _require_all(servers.count())
    return figures


async def _publish(port: int, load: Load, waves: list[bytes]) -> None:
    async with await nats.connect(f"127.0.0.1:{port}") as connection:
        jetstream = connection.jetstream(timeout=30)
        for wave in waves:
            publishes = [
                jetstream.publish("a", line, headers={"Nats-Msg-Id": json.loads(line)["id"]})
                for line in wave.splitlines()
            ]
            await asyncio.gather(*publishes)
            await asyncio.sleep(load.pause_s)


def _measure_dayfly(query: str, step: Step) -> Figures:
    with tempfile.TemporaryDirectory() as folder, bench_cluster() as made:
        for number in range(3):
            made.add("--data-dir", f"{folder}/{number}")
        nodes = made.start(0)
        figures = _costs([node.pid for node in nodes], partial(_post, nodes[0].port, query), step)
        for node in nodes:
            _require_all(node.records)
    return figures


def _post(port: int, query: str, load: Load, waves: list[bytes]) -> None:
    is_batch = load.in_flight == BATCH_RECORDS
    mimetype = "application/x-ndjson" if is_batch else "application/json"
    if query and is_batch:  # A single post keeps the default timeout, or it would leave the fast path.
        query += "&timeout=15s"
    with ExitStack() as stack:
        clients = [
            stack.enter_context(closing(Client(port))) for _ in range(1 if is_batch else load.in_flight)
        ]
        for wave in waves:
            for client, body in zip(clients, [wave] if is_batch else wave.splitlines(), strict=True):
                client.send("POST", f"/v1/records{query}", body, mimetype)
            answers = b"".join(client.receive()[1] for client in clients)
            if answers.count(b'"status":201') != load.in_flight:
                raise AssertionError(f"the node did not confirm every record: {answers[:200]!r}")
            time.sleep(load.pause_s)
