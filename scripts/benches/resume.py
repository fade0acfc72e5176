"""Count the records that a node sends again to a reader that resumes at a checkpoint.

`measure_resume` uses two real nodes. `measure_situations` uses the stores and feeds of `tests/sim/feeds`,
with modelled clocks and links, for situations that take hours. A missed record fails the measurement.
"""

import http.client
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from random import Random
from statistics import median
from typing import Any

import msgspec
import trio

from scripts.benches.report import Figures, Step
from tests.processes import NodeProcess, cluster, wait_until
from tests.sim.feeds.world import Client, World

NEW_PER_S = 10
DAY_S = 86_400


class Reader:
    """Reads a feed from `since` on, at one node after another, and posts the new records that it reads."""

    def __init__(self, since: str) -> None:
        self.cursor, self.checkpoint = since, "new"
        self.posted: list[str] = []
        self.ids: set[str] = set()
        self.repeats = 0

    def events(self, node: NodeProcess) -> Iterator[dict[str, Any]]:
        with closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)) as connection:
            target = f"/v1/stream?since={self.cursor}&checkpoint={self.checkpoint}"
            connection.request("GET", target, headers={"accept": "application/x-ndjson"})
            for event in map(msgspec.json.decode, connection.getresponse()):
                self.cursor, self.checkpoint = event["cursor"], event.get("checkpoint", self.checkpoint)
                if event["event"] == "record":
                    self.repeats += event["id"] in self.ids
                    self.ids.add(event["id"])
                yield event

    def post(self, node: NodeProcess) -> str:
        self.posted.append(node.post("new")["id"])
        return self.posted[-1]

    def follow(self, node: NodeProcess) -> float:
        """Catch up, and read new records for a while. Return the seconds that catching up took."""
        events, began_s, times_s = self.events(node), time.monotonic(), []
        next(events)  # The feed must be open before the first post.
        for _ in range(7 * NEW_PER_S):
            id = self.post(node)
            while id not in self.ids:
                next(events)
            times_s.append(time.monotonic() - began_s)
            time.sleep(1 / NEW_PER_S)
        return times_s[0]


def measure_resume(records: int, step: Step) -> Figures:
    """Read all records, kill the reader's node, and go on at the other. Then kill and restart that one."""
    reader, figures = Reader("all"), {}

    def follow(node: NodeProcess) -> float:
        taken_s = reader.follow(node)
        if len(reader.ids) != (expected := records + len(reader.posted)):
            raise AssertionError(f"the reader has {len(reader.ids)} of {expected} records")
        return taken_s

    with tempfile.TemporaryDirectory() as folder, cluster("--records-max", str(records + 10_000)) as made:
        first, second = made.add(), made.add("--data-dir", folder)
        made.wait_linked()
        step("posting", 0.0)
        first.post_batch(["x" * 60] * records, "old/")
        wait_until(lambda: second.records >= records, "both nodes have all records", 600)
        step("reading", 0.5)
        figures["first_read_s"] = follow(first)
        for name, killed in (("failover", first), ("restart", second)):
            step(name, 0.8)
            for _ in range(NEW_PER_S):
                reader.post(second)
            killed.kill()
            if killed is second:
                second.start()
                wait_until(lambda: second.answers, "the node has read its journal", 600)
            reader.repeats = 0
            figures[f"{name}_s"] = follow(second)
            figures[f"{name}_repeats"] = reader.repeats
    return figures


class _Day:
    """Three nodes that hold a day at one record a second. A fifth of the new records have short TTLs."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.world = World(DAY_S, [0, 0, 0])
        self.own, self.other, self.laptop = self.world.hosts
        for _ in range(DAY_S):
            self.world.now_ms += 1000
            self.own.post()
        self.client = Client()
        self.client.connect(self.own)
        self.run(10)

    def run(self, seconds: int, *, is_reading: bool = True) -> None:
        for left in reversed(range(seconds)):
            self.world.now_ms += 1000
            ttl_s = self.rng.choice([60, 600, 3600]) if self.rng.random() < 0.2 else 0
            self.rng.choice(self.world.hosts).post(ttl_s=ttl_s)
            for host in self.world.hosts:
                host.send()
            for host in self.world.hosts:
                host.receive()
                host.sweep()
            if is_reading and left < 10:  # Only the last checkpoint matters.
                self.client.read()
                if left % 2:
                    list(self.own.feeds.checkpoints.issue())

    def fail_over(self, away_s: int = 1) -> int:
        """Move the client to the other node, and return the number of repeats."""
        self.own.is_cut = self.laptop.is_cut = False
        self.run(away_s, is_reading=False)
        self.own, self.other = self.other, self.own
        self.client.repeats = 0
        self.client.connect(self.own)
        self.run(1)
        if missing := self.client.missing():
            raise AssertionError(f"the client lacks {len(missing)} records")
        self.run(10)
        return self.client.repeats

    def retract(self, how_many: int) -> None:
        for record in self.rng.sample(self.other.records(), how_many):
            self.other.post(id=record.id, is_tombstone=True)

    def situations(self) -> Iterator[tuple[str, int]]:
        yield "failover", self.fail_over()
        self.own, self.other = self.other, self.own
        self.other.start(self.other.records())
        yield "restart_in_30_s", self.fail_over(30)
        self.laptop.is_cut = True
        self.run(3 * 3600)
        self.laptop.is_cut = False
        self.run(10)
        yield "laptop_back_before", self.fail_over()
        self.laptop.is_cut = True
        self.run(3 * 3600)
        yield "laptop_back_during", self.fail_over()
        self.retract(1)
        yield "one_retraction", self.fail_over()
        self.own.is_cut = True
        self.run(600)
        yield "cut_off_10_min", self.fail_over()
        yield "away_1_h", self.fail_over(3600)
        self.retract(50)
        yield "away_50_retractions", self.fail_over(3600)
        self.own.skew_ms, self.other.skew_ms = 30_000, -30_000
        self.run(120)
        yield "clocks_60_s_apart", self.fail_over()


def measure_situations(trials: int, step: Step) -> Figures:
    """Return the median repeats in each situation."""

    async def trial(seed: int) -> dict[str, int]:
        step("modelling", seed / trials)
        return dict(_Day(seed).situations())

    results = [trio.run(trial, seed) for seed in range(trials)]
    return {f"{name}_repeats": median(result[name] for result in results) for name in results[0]}
