"""A node without a data directory is stopped while a thin link still carries its records or files."""

import secrets
import signal
import time
from contextlib import contextmanager

import pytest

from tests.files import put
from tests.processes import cluster, free_port, wait_until
from tests.relay import relay_to

WAITS = "the stop waits for peers"
MAY_BE_LOST = "records that only this node held may be lost"


@pytest.fixture
def pair(request):
    """Yield two nodes, and the relay that is their only link. A parameter sets constants of the first."""
    port = free_port()
    with cluster() as nodes, relay_to(port) as relay:
        peer = nodes.add("--peer", f"127.0.0.1:{port}", multicast=False).wait_ready()
        nodes.constants |= getattr(request, "param", {})
        node = nodes.add("--join", relay.url.partition("//")[2], multicast=False)
        nodes.wait_linked()
        yield node, peer, relay


def post(node, count, prefix="r/"):
    node.post_batch([secrets.token_urlsafe(3_750) for _ in range(count)], prefix)


def exit_code(node):
    return node.process.wait(timeout=60)


@pytest.mark.parametrize(
    "pair",
    [{}, {"dayfly.running.serve.NODE_STOP_S": 0.0}],
    ids=["usual", "clients-use-up-the-time"],
    indirect=True,
)
def test_the_stop_waits_until_the_peer_has_all_records(pair):
    node, peer, relay = pair
    relay.bytes_per_s = 125_000
    post(node, 1_400)  # These are more than an outbox holds.
    node.signal(signal.SIGTERM)
    node.wait_logged(WAITS)
    relay.bytes_per_s = 800_000
    assert exit_code(node) == 0
    assert peer.records == 1_400


@pytest.mark.parametrize(
    "pair",
    [{"cluster.membership.peers.LOCAL_RTT_S_MAX": 0.0, "node.replication.duty.STALL_S": 0.0}],
    ids=["every-link-is-slow"],
    indirect=True,
)
def test_the_stop_waits_for_records_that_a_slow_link_has_buffered(pair):
    node, peer, _ = pair
    peer.signal(signal.SIGSTOP)  # The relay acknowledges the bytes all the same.
    post(node, 5)
    node.signal(signal.SIGTERM)
    node.wait_logged(WAITS)
    peer.signal(signal.SIGCONT)
    assert exit_code(node) == 0
    assert peer.records == 5


@pytest.mark.parametrize("pair", [{"dayfly.cli.running.signals.REPEAT_S": 60.0}], indirect=True, ids=[""])
def test_a_signal_that_is_repeated_at_once_counts_once(pair):
    node, peer, relay = pair
    relay.bytes_per_s = 125_000
    post(node, 200)
    node.signal(signal.SIGTERM)
    node.wait_logged('"stopping"')  # The kernel would merge two that are pending.
    node.signal(signal.SIGTERM)
    node.wait_logged(WAITS)
    relay.bytes_per_s = None
    assert exit_code(node) == 0
    assert peer.records == 200


def test_a_second_signal_ends_the_wait_as_a_failure(pair):
    node, _, relay = pair
    relay.bytes_per_s = 125_000
    post(node, 600)
    node.signal(signal.SIGTERM)
    node.wait_logged(WAITS)
    node.signal(signal.SIGINT)
    assert exit_code(node) == 1
    assert MAY_BE_LOST in node.log.read_text()
    assert "the wait was interrupted" in node.log.read_text()


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL])
def test_a_peer_that_fails_meanwhile_ends_the_wait_as_a_failure(pair, fault):
    node, peer, relay = pair
    relay.bytes_per_s = 125_000
    post(node, 600)
    node.signal(signal.SIGTERM)
    node.wait_logged(WAITS)
    peer.signal(fault)
    relay.bytes_per_s = None
    assert exit_code(node) == 1
    assert "no peer has taken any for" in node.log.read_text()


def test_nodes_that_stop_together_do_not_wait_for_each_other(pair):
    node, peer, relay = pair
    relay.bytes_per_s = 125_000
    post(node, 600, "a/")
    post(peer, 600, "b/")
    for each in (node, peer):
        each.signal(signal.SIGTERM)
    for each in (node, peer):
        assert exit_code(each) == 0
        assert "other nodes hold all records now" not in each.log.read_text()


def test_a_node_whose_peer_has_everything_stops_as_usual(pair):
    node, peer, _ = pair
    post(node, 10)
    wait_until(lambda: peer.records == 10, "the records have arrived")
    for each in (node, peer):  # The second one is alone.
        each.signal(signal.SIGTERM)
        assert exit_code(each) == 0
        assert MAY_BE_LOST not in each.log.read_text()


def await_agreement(node):
    # A ping leaves out the records of the last 2 s, and a batch may be stamped a little ahead.
    settled_s = time.monotonic() + 4

    def has_agreed():
        since_s, age_s = time.monotonic() - settled_s, node.peers[0]["synced_s"]
        return age_s is not None and age_s < since_s

    wait_until(has_agreed, "a ping has compared the records")


def test_a_frozen_peer_that_has_agreed_on_everything_does_not_fail_the_stop(pair):
    node, peer, _ = pair
    post(node, 10)
    await_agreement(node)
    peer.signal(signal.SIGSTOP)
    node.signal(signal.SIGTERM)
    assert exit_code(node) == 0


# --- files ----------------------------------------------------------------------------------------------

FILE = secrets.token_bytes(3_000_000)


@contextmanager
def nodes_with_a_file(*peer_options):
    """Yield a node that has just taken a file, a peer that has at most a part of it, and their link."""
    port = free_port()
    with cluster() as nodes, relay_to(port) as relay:
        peer = nodes.add("--peer", f"127.0.0.1:{port}", *peer_options, multicast=False).wait_ready()
        node = nodes.add("--join", relay.url.partition("//")[2], "--files", "all", multicast=False)
        nodes.wait_linked()
        relay.bytes_per_s = 100_000
        put(node, "scan.bin", FILE)
        yield node, peer, relay


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("mode", ["on-demand", "all"])
def test_the_stop_waits_until_the_peer_has_a_file(mode):
    with nodes_with_a_file("--files", mode) as (node, peer, relay):
        node.signal(signal.SIGTERM)
        wait_until(lambda: node.process.poll() is not None or WAITS in node.log.read_text(), "it stops")
        relay.bytes_per_s = None
        assert exit_code(node) == 0
        assert peer.ask("GET", "/v1/files/scan.bin").body == FILE


@pytest.mark.heavy
def test_a_peer_that_dies_while_it_fetches_a_file_fails_the_stop():
    with nodes_with_a_file() as (node, peer, _):
        node.signal(signal.SIGTERM)
        node.wait_logged(f"{WAITS} to take the files")
        peer.kill()
        assert exit_code(node) == 1
        assert "files that only this node held may be lost" in node.log.read_text()


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("option", ["--files-max=1MiB", "--files=off"])
def test_a_peer_that_cannot_keep_a_file_counts_as_full(option):
    with nodes_with_a_file(option) as (node, _, _):
        node.signal(signal.SIGTERM)
        assert exit_code(node) == 0
        assert "other nodes hold all files now" not in node.log.read_text()


@pytest.mark.heavy
def test_a_frozen_peer_that_has_a_file_does_not_fail_the_stop():
    with nodes_with_a_file("--files=all") as (node, peer, relay):
        relay.bytes_per_s = None
        wait_until(lambda: holders(node, "scan.bin") == 2, "the peer has reported its copy")
        await_agreement(node)
        peer.signal(signal.SIGSTOP)
        node.signal(signal.SIGTERM)
        assert exit_code(node) == 0


def holders(node, id):
    return [copy["state"] for copy in node.get(f"/v1/files/{id}?spread")["nodes"]].count("complete")


@pytest.mark.heavy
def test_a_peer_fetches_a_file_again_that_it_has_evicted_and_evicts_none_for_it():
    with nodes_with_a_file("--files=on-demand", "--files-max=5MiB") as (node, peer, relay):
        relay.bytes_per_s = None
        put(node, "first.bin?wait=2", FILE[1:])
        put(node, "second.bin?wait=2", FILE[2:])
        wait_until(lambda: holders(node, "first.bin") == 1, "the peer has evicted the first file")
        node.signal(signal.SIGTERM)
        assert exit_code(node) == 0
        assert "nobody takes some files" in node.log.read_text()
        assert peer.ask("GET", "/v1/files/second.bin").body == FILE[2:]
