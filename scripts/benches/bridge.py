"""The bridge to NATS beside a bare nats-py publisher, with equally many publishes in flight.

Both send the same texts and headers. The time is that between the stream's first and last message.
"""

import io
import os
import tempfile
import time
from collections.abc import Callable
from contextlib import redirect_stdout
from datetime import datetime
from functools import partial
from pathlib import Path

from nats.aio.client import Client

from dayfly.bridges.nats import IN_FLIGHT_MAX
from scripts.benches.machine import cpu_s, rss_mb
from scripts.benches.report import Case, Figures, Step
from tests.api.nodes import lone_node
from tests.dayfly.bridges.nats_servers import STREAM, Servers, nats_servers
from tests.forked import COMMAND
from tests.processes import use_temporary_state_folder, wait_until
from tests.programs import running

TEXT = "x" * 100


def bridge_cases(records: int) -> list[Case]:
    use_temporary_state_folder()
    senders = {"nats-py": _bare, "bridge --out": partial(_bridge, ["--out"]), "bridge": partial(_bridge, [])}
    return [Case(name, partial(_measure, send, records)) for name, send in senders.items()]


def _measure(send: Callable[[Servers, int, Path], Figures], records: int, step: Step) -> Figures:
    step("publishing", 0)
    with (
        redirect_stdout(io.StringIO()),  # `running` prints each program's log.
        tempfile.TemporaryDirectory() as folder,
        nats_servers(Path(folder)) as servers,
    ):
        servers.stream()
        figures = send(servers, records, Path(folder))
        state = servers.info()["state"]
    assert state["messages"] == records, state
    took = datetime.fromisoformat(state["last_ts"]) - datetime.fromisoformat(state["first_ts"])
    return {"records_per_s": records / took.total_seconds(), **figures}


def _bare(servers: Servers, records: int, _: Path) -> Figures:
    async def publish(connection: Client) -> None:
        jetstream = connection.jetstream(publish_async_max_pending=IN_FLIGHT_MAX)
        for n in range(records):
            headers = {"Nats-Msg-Id": f"{n:032}", "dayfly-id": f"a/{n}", "dayfly-expires-at": "1800000000000"}
            await jetstream.publish_async("a", TEXT.encode(), headers=headers)
        await jetstream.publish_async_completed()

    before_s = time.process_time()
    servers.call(publish)
    return {
        "cpu_us": (time.process_time() - before_s) / records * 1e6,
        "peak_mb": rss_mb(os.getpid(), peak=True),
    }


def _unacknowledged(servers: Servers) -> int:
    consumers = servers.api(f"CONSUMER.LIST.{STREAM}")["consumers"]
    return sum(each["num_pending"] + each["num_ack_pending"] for each in consumers)


def _bridge(options: list[str], servers: Servers, records: int, folder: Path) -> Figures:
    with lone_node() as node:
        node.wait_ready().post_batch([TEXT] * records, "a/")
        words = ["bridge", servers.url, "--topic", "a/#", "--node", node.url, "--since", "all", *options]
        with running(*COMMAND, *words, "--state", folder / "state") as bridge:
            bridge.wait_for("Ctrl-C")
            pid = bridge.process.pid
            before_s = cpu_s(pid)
            wait_until(lambda: servers.count() >= records, "the stream has all records", 600)
            wait_until(lambda: not _unacknowledged(servers), "the bridge has read its own messages", 600)
            return {"cpu_us": (cpu_s(pid) - before_s) / records * 1e6, "peak_mb": rss_mb(pid, peak=True)}
