"""Test the main promises to users with real node processes, which find each other by multicast on this
machine."""

import json
import signal
import socket
import threading
import time
from functools import partial

import pytest

from cluster.links.handshake import no_handshake
from tests.processes import NodeProcess, cluster, free_port, wait_until
from tests.vectors import MD5_TWINS
from validator import sign


def test_the_originals_transcript() -> None:
    """A node that starts later lists a record of the first node at once. A record that is posted there
    appears on the first node."""
    with cluster() as c:
        first = c.add().wait_ready()
        body = '{"id":"1","raw":"newmessage","signature":"fbf9957b19f15006367d7702a10d6463"}'
        answer = first.ask("POST", "/postNewData", body, content_type="application/json;")
        assert (answer.status, answer.body) == (200, b'{"result":true,"msg":"ok"}')
        second = c.add().wait_ready()
        assert second.ask("POST", "/listAllRecentData").body == b'{"data_list":[' + body.encode() + b"]}"
        again = second.ask("POST", "/postNewData", body.replace('"1"', '"2"'))
        assert again.status == 200

        wait_until(
            lambda: {r["id"] for r in first.listing()} == {"1", "2"}, "the first node lists both records"
        )


@pytest.mark.parametrize("count", [3, pytest.param(10, marks=pytest.mark.heavy)])
def test_nodes_find_each_other_by_multicast_and_list_the_same(count: int) -> None:
    """A record that is posted to any node appears on all nodes, and each node receives it only once."""
    with cluster() as c:
        nodes = c.start(count)
        for number, node in enumerate(nodes * 3):
            node.post(f"from {number}", f"id{number}")
        c.wait_equal(3 * count)
        listings = [n.ask("GET", "/listAllRecentData") for n in nodes]

        assert len({(listing.body, listing.headers["etag"]) for listing in listings}) == 1


@pytest.mark.heavy
def test_above_the_full_mesh_nodes_have_few_links_and_know_all() -> None:
    """The limit is set so that five nodes already count as a large cluster, and fourteen run. All get all
    records and know all members, also after some are killed."""
    with cluster("--mesh-max", "5") as c:
        for _ in range(14):
            c.add()
        for node in c.nodes:
            node.wait_ready()
        wait_until(lambda: all(_is_complete(n, 14) for n in c.nodes), "all lists are complete", 60)
        assert {n.get("/v1/node")["tier"] for n in c.nodes} == {"partial"}
        wait_until(lambda: all(len(n.peers) <= 12 for n in c.nodes), "surplus links are gone")
        for number, node in enumerate(c.nodes):
            node.post(f"from {number}")
        c.wait_equal(14)

        for node in c.nodes[3:7]:
            node.kill()
        del c.nodes[3:7]
        for number, node in enumerate(c.nodes):
            node.post(f"again from {number}")
        c.wait_equal(24)


def _is_complete(node: NodeProcess, count: int) -> bool:
    """Return whether a node knows all others, as peers or from its member list."""
    states = [p["state"] for p in node.get("/v1/peers")["peers"]]
    return sum(s in ("up", "suspect", "member") for s in states) == count - 1


@pytest.mark.heavy
def test_nodes_find_each_other_by_join_alone() -> None:
    """Without multicast, the address of one node is enough."""
    with cluster() as c:
        first = c.add(multicast=False).wait_ready()
        peer = first.get("/v1/node")["peer"].replace("127.0.0.1", "localhost")
        for _ in range(2):
            c.add("--join", peer, multicast=False)
        c.wait_linked()
        c.nodes[2].post("hello")

        c.wait_equal(1)


@pytest.mark.heavy
def test_clusters_of_other_names_stay_apart() -> None:
    """Two clusters with different names use the same multicast group. Their nodes do not link. With --join
    the node says why, and a refusal does not count as an answer."""
    with cluster() as c:
        first = c.add().wait_ready()
        address = first.get("/v1/node")["peer"]
        other = c.add("--cluster", "other", "--join", address, "--join-timeout", "3s").wait_ready()
        first.post("secret")
        wait_until(lambda: "other" in str(other.get("/v1/peers")), "the refusal is shown")

        assert other.records == 0
        assert other.peers == first.peers == []
        assert "other" in unanswered(other)[address]


def unanswered(node: NodeProcess) -> dict[str, str]:
    """Return what a node has logged about its --join addresses: why each has not answered."""

    def lines() -> list[str]:
        written = node.log.read_text().splitlines(keepends=True)
        return [line for line in written if "no --join address has answered" in line and line[-1] == "\n"]

    wait_until(lambda: len(lines()) == 1, "the node logs the reasons")
    return dict(json.loads(lines()[0])["join"])


@pytest.mark.heavy
def test_a_node_whose_join_address_never_answers_is_ready_after_a_time_limit() -> None:
    """A program accepts the connection and says nothing. The node waits as long as it was told, and logs why
    it waits no longer."""
    with cluster() as c, socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        began_s = time.monotonic()
        node = c.add("--join", address, "--join-timeout", "6s", multicast=False).wait_ready()

        assert time.monotonic() - began_s >= 6
        assert unanswered(node) == {address: no_handshake(3)}


@pytest.mark.heavy
def test_a_joiner_holds_ten_thousand_records_before_it_is_ready() -> None:
    """A new node gets all records before it says that it is ready."""
    with cluster() as c:
        nodes = c.start(3)
        nodes[0].post_batch(["x" * 150] * 10_000, "r")
        c.wait_equal(10_000)
        joiner = c.add()
        wait_until(lambda: _up(joiner) and len(joiner.peers) > 0, "the joiner finds a peer")
        wait_until(lambda: joiner.answers, "the joiner is ready")

        assert joiner.records == 10_000
        c.wait_equal(10_000)


def _up(node: NodeProcess) -> bool:
    try:
        return node.ask("GET", "/healthz").status == 200
    except OSError:
        return False


def test_killed_nodes_come_back_and_the_others_never_pause() -> None:
    """Nodes are killed with `kill -9` one after another, while clients post. Each has all records again after
    its restart."""
    with cluster() as c:
        nodes = c.start(3)
        count = 0
        for victim in nodes[1:]:
            victim.kill()
            for _ in range(50):
                nodes[0].post(f"{count}", f"id{count}")
                count += 1
            victim.start().wait_ready()
            wait_until(partial(_holds, victim, count), "the restarted node has everything")
        c.wait_equal(count)


def _holds(node: NodeProcess, count: int) -> bool:
    return node.records == count


@pytest.mark.heavy
def test_a_stopped_node_disturbs_nobody_and_catches_up() -> None:
    """One node is stopped with SIGSTOP. The others continue without it, close their links, and accept it
    again when it continues."""
    with cluster() as c:
        nodes = c.start(3)
        nodes[2].signal(signal.SIGSTOP)
        nodes[0].post_batch(["x" * 100] * 1000, "r")
        wait_until(partial(_holds, nodes[1], 1000), "the third node has the records")
        wait_until(
            lambda: len(nodes[0].peers) == 1, "the others have closed their links with the stopped node"
        )
        nodes[2].signal(signal.SIGCONT)
        c.wait_equal(1000)


@pytest.mark.heavy
def test_records_that_share_an_md5_are_two_records() -> None:
    """Two texts with the same MD5 are posted. With two ids, all nodes list both. With the same id on two
    nodes, the same record wins everywhere."""
    first, second = MD5_TWINS
    assert sign(first) == sign(second)
    with cluster() as c:
        a, b = c.start(2)
        a.post(first, "one")
        b.post(second, "two")
        c.wait_equal(2)
        assert {r["raw"] for r in a.listing()} == {first, second}
        threads = [
            threading.Thread(target=_try_post, args=(node, raw, "same"))
            for node, raw in ((a, first), (b, second))
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

        wait_until(lambda: a.listing() == b.listing(), "the same record has won on both nodes")
        c.wait_equal(3)


def _try_post(node: NodeProcess, raw: str, id: str) -> None:
    status = node.ask("PUT", f"/v1/records/{id}", raw).status
    assert status in (200, 201, 409)


@pytest.mark.heavy
def test_two_nodes_with_different_raws_for_one_id_agree_once_they_meet() -> None:
    """The earlier record wins on both nodes, no matter which node connects to the other."""
    with cluster() as c:
        meeting = free_port()
        joins = ("--join", f"127.0.0.1:{meeting}")
        a = c.add(*joins, multicast=False).wait_ready()
        b = c.add(*joins, multicast=False).wait_ready()
        a.post("earlier", "id")
        b.post("later", "id")
        b.post("only there", "other")
        assert b.listing()[0]["raw"] == "later"
        c.add("--peer", f"127.0.0.1:{meeting}", multicast=False)
        c.wait_linked()

        # A node with the losing record has the right count too.
        wait_until(lambda: all(n.listing() == a.listing() for n in c.nodes), "the nodes agree")
        c.wait_equal(2)
        assert [r["raw"] for r in b.listing()] == ["earlier", "only there"]
        totals = [n.get("/v1/node")["admission"]["superseded"] for n in c.nodes]
        assert totals[1] == 1, "the node that held the losing record reports it"


def test_records_vanish_everywhere_at_the_end_of_their_life() -> None:
    """Records live six seconds in this test. Soon after that the list is empty on every node and stays
    empty."""
    with cluster("--ttl", "6s") as c:
        nodes = c.start(3)
        posted_s = time.monotonic()
        nodes[0].post("gone soon", "id")
        c.wait_equal(1)
        wait_until(lambda: all(n.listing() == [] for n in nodes), "no node lists the record")
        life_s = time.monotonic() - posted_s

        assert life_s > 5.9
        assert all(n.ask("GET", "/v1/records/id").status == 404 for n in nodes)
        late = c.add().wait_ready()
        assert late.listing() == []


SIGNALS = [
    signal.SIGTERM,
    *(pytest.param(n, marks=pytest.mark.heavy) for n in (signal.SIGINT, signal.SIGQUIT)),
]


@pytest.mark.parametrize("number", SIGNALS)
@pytest.mark.heavy
def test_a_node_told_to_stop_ends_despite_open_requests(number: signal.Signals) -> None:
    """A node has incomplete requests, idle connections and a client that does not read. It must still stop
    with exit code 0."""
    with cluster() as c:
        node = c.start(2)[0]
        node.post_batch(["x" * 1000] * 5000, "r")
        sockets = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(9)]
        for open_socket in sockets[:3]:
            open_socket.sendall(b"POST /v1/records HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\nhalf")
        for open_socket in sockets[3:6]:
            open_socket.sendall(b"GET /listAllRecentData HTTP/1.1\r\nhost: x\r\n\r\n")
        node.signal(number)
        assert node.process is not None
        assert node.process.wait(60) == 0
        for open_socket in sockets:
            open_socket.close()
