"""A node without a data directory is stopped while a thin link still carries its records."""

import secrets
import signal
import time

import pytest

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
    [{"cluster.membership.peers.LOCAL_RTT_S_MAX": 0.0, "node.replication.hand_over.STALL_S": 0.0}],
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


def test_a_frozen_peer_that_has_agreed_on_everything_does_not_fail_the_stop(pair):
    node, peer, _ = pair
    post(node, 10)
    # A ping leaves out the records of the last 2 s, and the node notes arrivals twice a second.
    settled_s = time.monotonic() + 4

    def has_agreed():
        since_s, age_s = time.monotonic() - settled_s, node.peers[0]["synced_s"]
        return age_s is not None and age_s < since_s

    wait_until(has_agreed, "a ping has compared the records")
    peer.signal(signal.SIGSTOP)
    node.signal(signal.SIGTERM)
    assert exit_code(node) == 0
