"""Test a member of the cluster that sends too much. Others must still be served, the store must keep its
limits, and it must have space again when records expire.

With `DAYFLY_TEST_LONG=1` the attack lasts 30 s instead of 1 s. Latencies depend on the machine, so
they are only printed. What is checked is the length of a turn, on a clock that counts work.
"""

import contextlib
import http.client
import itertools
import secrets
import socket
import statistics
import subprocess
import sys
import time
from collections import deque
from collections.abc import Generator, Iterator
from types import SimpleNamespace

import pytest
import trio

from cluster.links import intake
from cluster.protocol.codec import encode
from cluster.protocol.messages import (
    CONFIRM_DIGESTS_MAX,
    Confirm,
    Fetch,
    IHave,
    Message,
    Page,
    Ping,
    Push,
    Ready,
    Reconcile,
    Want,
    WireRecord,
)
from tests.api.nodes import rss_mb
from tests.hostile.insider import Insider, batch
from tests.hostile.siege import LONG, besieged, descriptors, two_nodes
from tests.processes import ROOT, Cluster, NodeProcess, cluster, wait_until
from validator import Record, sign

PER_S = 10_000
FLOOD_S = 30 if LONG else 1
ASKING_S = 10 if LONG else 0.4
pytestmark = pytest.mark.heavy

LET_GO, UP_AT_A_TIME = 1_000 if LONG else 200, 8
"""Number of links that the node must close while it writes to them, and how many of them are open at the same
time."""


@contextlib.contextmanager
def flood(node: NodeProcess, raw_bytes: int = 100) -> Generator[list[float]]:
    """Send records to a node until the `with` block ends. After it, the list contains the number of sent
    records and the seconds."""
    view = node.get("/v1/node")
    arguments = [view["peer"].rpartition(":")[2], view["rules"], view["cluster"], str(PER_S), str(raw_bytes)]
    process = subprocess.Popen(
        [sys.executable, "-m", "tests.hostile.insider", *arguments],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    sent: list[float] = []
    with process:
        assert process.stdout is not None
        assert process.stdout.readline() == "begun\n"
        try:
            yield sent
        finally:
            sent += map(float, process.communicate()[0].split())


def posts_ms(node: NodeProcess, seconds: float) -> list[float]:
    """Post one record after another over one connection. Return the time of each post in ms, sorted."""
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=20)
    taken_ms: list[float] = []
    end_s = time.monotonic() + seconds
    with contextlib.closing(connection):
        while time.monotonic() < end_s:
            began = time.perf_counter()
            connection.request("POST", "/v1/records", "hello")
            answer = connection.getresponse()
            answer.read()
            assert answer.status == 201
            taken_ms.append((time.perf_counter() - began) * 1000)
            time.sleep(0.01)  # sets the rate of the client
    return sorted(taken_ms)


def p99(taken_ms: list[float]) -> float:
    return taken_ms[int(len(taken_ms) * 0.99)]


def say(taken_ms: list[float]) -> str:
    return f"p50 {statistics.median(taken_ms):.1f}, p99 {p99(taken_ms):.1f} ms"


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    """Start two linked nodes with enough space for all attacks."""
    with cluster() as made:
        # A member that reads nothing must keep its link until it breaks the protocol, however slow the test.
        made.constants["cluster.links.frames.WRITE_TIMEOUT_S"] = 300.0
        made.constants["cluster.membership.peers.CLOSE_AFTER_S"] = 300.0
        made.start(2)
        made.nodes[0].post_batch(["x"] * 5_000, "here before ")
        yield made


def test_every_post_succeeds_while_a_member_floods_with_valid_records(nodes: Cluster) -> None:
    """The records are valid, so the node accepts them. It must still answer its clients meanwhile."""
    node = nodes.nodes[0]
    quiet_ms = posts_ms(node, FLOOD_S)
    with flood(node) as sent:
        flooded_ms = posts_ms(node, FLOOD_S)
    taken = node.get("/v1/node")["admission"]["relayed"]
    lag_ms = node.get("/v1/node")["loop_lag"]["cpu_max_ms"]
    print(
        f"\n{sent[0] / sent[1]:.0f} records a second by one peer for {sent[1]:.0f} s, {taken} taken; "
        f"a post {say(quiet_ms)} before, {say(flooded_ms)} in it; the loop was held {lag_ms:.1f} ms"
    )
    assert taken


def costly(now_ms: int) -> dict[str, Message]:
    """Return small messages that cause much work for the receiver."""
    window = (now_ms - 3_600_000, now_ms + 1_000)
    return {
        "pings about all records": Ping(1, now_ms, 0, 0, 3_600_000, 0, bytes(16)),
        "reconciliations": Reconcile(*window, b"\x61\x00\x00\x01" + bytes(16)),
        "pages": Fetch(b""),
        "requests for records that do not exist": Want(secrets.token_bytes(32 * 500)),
        "announcements of records that do not exist": IHave(b"", secrets.token_bytes(32 * 500)),
        "questions who holds a record that does not exist": Confirm(
            secrets.token_bytes(16), 1, secrets.token_bytes(32 * CONFIRM_DIGESTS_MAX), 60_000, True
        ),
    }


def test_every_post_succeeds_while_a_member_repeats_costly_questions(nodes: Cluster) -> None:
    """A member sends them as fast as it can. The next test limits how long they delay others."""
    node = nodes.nodes[0]
    quiet_ms = posts_ms(node, ASKING_S)
    frames = {what: encode(message) for what, message in costly(time.time_ns() // 1_000_000).items()}
    for what, frame in (frames | {"messages of an unknown type": bytes([0, 0, 0, 2, 200, 0])}).items():
        with Insider.to(node) as insider, insider.link().repeating(frame):
            asked_ms = posts_ms(node, ASKING_S)
        assert asked_ms, what  # `posts_ms` has checked each answer
        print(f"\n{what}: a post {say(quiet_ms)} before, {say(asked_ms)} meanwhile")


@pytest.mark.parametrize("kind", ["one push", "small pushes", "one page", *costly(0)])
async def test_others_run_after_each_millisecond_of_a_flood(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Promise 5 of SECURITY.md. Each record or question costs 10 µs here, and the flood 100 ms."""
    records = batch(0, 10, 10_000).records
    floods = {
        "one push": [Push(records)],
        "small pushes": [Push([record]) for record in records],
        "one page": [Page(records=records, last=b"", more=False)],
    }
    messages = floods.get(kind) or [costly(0)[kind]] * len(records)
    handled, seen = 0, [0]

    def admit(taken, peer):
        nonlocal handled
        handled += len(taken)

    def feed(event):
        nonlocal handled
        handled += kind not in floods

    async def other_client():
        while handled < len(records):
            await trio.lowlevel.checkpoint()
            seen.append(handled)

    monkeypatch.setattr(intake, "perf_counter", lambda: handled * 10e-6)
    link = SimpleNamespace(peer=bytes(16), closing=False)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(other_client)
            await trio.lowlevel.checkpoint()
            await intake.Intake(SimpleNamespace(admit=admit), feed, feed, lambda: False).handle(
                link, messages
            )
    seen.append(handled)
    assert handled == len(records)
    # A turn is 100 of them, or one step of 128 records. Trio may run a task twice before another's turn.
    assert max(after - before for before, after in itertools.pairwise(seen)) <= 2 * 128


def test_members_that_do_not_read_and_are_let_go_hold_nothing(nodes: Cluster) -> None:
    """Each member requests megabytes, reads nothing, and then breaks the protocol. The node must free the
    memory at once."""
    node, stamp, raw = nodes.nodes[0], time.time_ns() // 1_000_000, "x" * 1024 * 1024
    large = [WireRecord(f"large-{number}", raw, sign(raw), stamp) for number in range(4)]
    wants = encode(Want(b"".join(Record.of(r.id, r.raw, r.signature, r.time_stamp).digest for r in large)))
    with Insider.to(node) as first:
        first.link().socket.sendall(b"".join(encode(Push([record])) for record in large))
        wait_until(lambda: node.ask("HEAD", "/v1/records/large-3").status == 200, "they are held")
    with besieged(nodes, f"{LET_GO} links closed by the node"), contextlib.ExitStack() as kept:
        before, rss_before_mb, up = descriptors(node), rss_mb(node), deque[Insider]()
        for _ in range(LET_GO):
            up.append(kept.enter_context(Insider.to(node)).link())
            up[-1].socket.sendall(wants)
            up[-1].socket.recv(1, socket.MSG_PEEK)  # the node is writing to it
            if len(up) > UP_AT_A_TIME:
                up.popleft().socket.sendall(encode(Ready()))
        assert descriptors(node) <= before + 2 * UP_AT_A_TIME
        assert rss_mb(node) <= rss_before_mb + 6 * UP_AT_A_TIME


def test_a_flood_fills_the_store_and_no_more_and_room_comes_back() -> None:
    """When the store is full, posts get status 507 at once, and all stored records stay. When records have
    expired, posts succeed again."""
    ttl_s, records_max = 8, 5_000 if LONG else 2_000
    with two_nodes("--ttl", f"{ttl_s}s", "--records-max", str(records_max)) as nodes:
        node, other = nodes.nodes
        posted_s = time.monotonic()
        node.post("first", "first")
        with flood(node):
            wait_until(lambda: node.records >= records_max, "the store is full")
            began = time.monotonic()
            answer = node.ask("POST", "/v1/records", "one more")
            took_s = time.monotonic() - began
            held = node.ask("HEAD", "/v1/records/first").status
            in_time = time.monotonic() - posted_s < ttl_s - 1
            records = [n.get("/v1/node")["records"] for n in nodes.nodes]
        print(f"\n507 within {took_s * 1000:.0f} ms; {records} records of {records_max}")
        assert (answer.status, answer.json()["code"]) == (507, "store-full")
        assert held == 200 or not in_time
        assert max(records) <= records_max
        wait_until(lambda: node.ask("PUT", "/v1/records/later", "x").status in (200, 201), "there is room")
        wait_until(
            lambda: other.ask("HEAD", "/v1/records/later").status == 200, "both nodes get new records again"
        )
