"""With real processes, "all" covers the nodes that the asking node does not know, or cannot list."""

import json
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.dayfly.cli.owner import key, run  # noqa: F401 - fixtures
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port, wait_until

# ruff: noqa: F811

pytestmark = pytest.mark.heavy


def post(node, timeout="60s"):
    answer = node.ask("POST", f"/v1/records?wait=all&timeout={timeout}", "raw")
    reach = answer.json()["reach"]
    return answer.status, reach["ok"], reach["of"]


def is_listening(node):
    with suppress(OSError), node.connect():
        return True
    return False


def wait_partial(nodes):
    for node in nodes:
        node.wait_ready()
    wait_until(lambda: all(n.get("/v1/node")["tier"] == "partial" for n in nodes), "all have partial views")
    wait_until(lambda: post(nodes[0], "1s") == (201, len(nodes), len(nodes)), "all are linked")


def without_link(node, others):
    """Return those of `others` that are no peers of `node`."""
    peers = {peer["name"] for peer in node.peers}
    return [other for other in others if other.get("/v1/node")["name"] not in peers]


def test_a_starting_node_does_not_take_itself_for_the_cluster():
    with cluster() as c:
        others = list(c.start(2))
        for other in others:
            other.signal(signal.SIGSTOP)
        c.constants["cluster.engine.readiness.ALONE_GRACE_S"] = 60.0
        node = c.add()
        wait_until(lambda: is_listening(node), "the node listens")
        assert post(node, "100ms") == (202, 1, 2)
        for other in others:
            other.signal(signal.SIGCONT)
        wait_until(lambda: len(node.peers) == 2, "it has found the others")
        assert post(node) == (201, 3, 3)


def test_files_and_folders_wait_for_the_far_nodes_that_keep_files(tmp_path):
    def send(path, *options):
        done = dayfly("send", str(path), "--node", first.url, "--wait", "all", "--json", *options)
        reaches = [json.loads(line)["reach"] for line in done.out.splitlines()]
        return done.code, {(reach["ok"], reach["of"]) for reach in reaches}

    (folder := tmp_path / "folder").mkdir()
    for name, size in (("small", 10), ("large", 2**21), ("larger", 2**21 + 1)):
        (folder / name).write_bytes(random.randbytes(size))
    with cluster("--mesh-max", "4") as c:
        first, *others = (c.add() for _ in range(12))
        off = [c.add("--files", "off") for _ in range(2)]
        wait_partial(c.nodes)
        wait_until(lambda: bool(without_link(first, others)), "some nodes are no peers")
        assert send(folder / "large") == (0, {(12, 12)})
        assert send(folder) == (0, {(12, 12)})
        assert first.ask("PUT", "/v1/files/put?wait=all", "bytes").json()["reach"]["of"] == 12
        assert all(node.get("/v1/files/put?spread")["chunks_here"] == 0 for node in off)

        without_link(first, others)[0].signal(signal.SIGSTOP)
        code, reaches = send(folder, "--timeout", "1s")  # Nothing is uploaded.
        assert (code, [ok < of for ok, of in reaches]) == (4, [True] * len(reaches))


def test_a_goodbye_during_a_wait_with_partial_views_is_no_failure():
    with cluster("--mesh-max", "4") as c, ThreadPoolExecutor() as pool:
        first = c.add()
        for _ in range(9):
            c.add()
        full = c.add("--records-max", "1")
        wait_until(
            lambda: full.wait_ready().ask("PUT", "/v1/records/filler", "x").status == 201, "it is full"
        )
        wait_until(
            lambda: all(n.wait_ready().get("/v1/node")["tier"] == "partial" for n in c.nodes), "partial"
        )
        wait_until(lambda: post(first, "1s") == (202, 10, 11), "only the full node lacks a post")
        records = first.records
        waiting = pool.submit(post, first, "40s")
        wait_until(lambda: first.records > records, "the wait has begun")
        full.signal(signal.SIGTERM)
        assert waiting.result() == (201, 10, 10)


def test_two_nodes_behind_one_address_both_count(run, key):
    """They dial from 127.0.0.1 and name the same port, as two machines behind one NAT router do."""
    with cluster("--mesh-max", "5", "--key-file", key) as c:
        first, *_ = (c.add() for _ in range(10))
        wait_partial(c.nodes)
        join, port = first.get("/v1/node")["peer"], free_port()
        for number in (2, 3):
            options = "--name", f"home-{number}", "--peer", f"127.0.0.{number}:{port}", "--join", join
            c.add(*options, multicast=False).wait_ready()
        for node in c.nodes:
            # A wait can fall short while surplus links are closed.
            wait_until(lambda node=node: post(node, "1s")[0] == 201, "a receipt is complete")
        assert {post(node, "1s")[2] for node in c.nodes} == {12}

        assert run("token", "add", "guest", "--read", "*", "--node", first.url).code == 0
        homes, servers = c.nodes[-2:], c.nodes[:-2]
        # A server lists only one of the homes, unless it is linked with the other.
        asker = max(servers, key=lambda server: len(without_link(server, homes)))
        for home in homes:
            home.signal(signal.SIGSTOP)
        told = run("token", "revoke", "guest", "--node", asker.url).err
        assert "not confirmed by home-2, home-3;" in told


def test_a_revocation_names_a_node_that_only_a_peer_has_lost(run, key, tmp_path):
    with cluster("--key-file", key, "--private") as c:
        birch = c.add("--name", "birch", "--data-dir", str(tmp_path / "birch")).wait_ready()
        phone = c.add("--name", "phone").wait_ready()
        birch.wait_logged("peer up")
        assert run("token", "add", "guest", "--read", "*", "--node", birch.url).code == 0
        phone.kill()
        birch.wait_logged("peer down")
        amber = c.add("--name", "amber", "--data-dir", str(tmp_path / "amber")).wait_ready()
        amber.wait_logged("peer up")

        def revoke():
            return run("token", "revoke", "guest", "--node", amber.url)

        done = revoke()
        assert (done.code, "phone (lost by birch)" in done.err) == (4, True)
        assert run("forget", "phone", "--node", birch.url).code == 0
        wait_until(lambda: revoke().code == 0, "the revocation is confirmed")


def test_above_the_mesh_a_lost_node_without_a_disk_can_be_forgotten(run, key):
    with cluster("--mesh-max", "4", "--key-file", key) as c:
        first, second, *_ = (c.add() for _ in range(6))
        phone = c.add("--name", "phone")
        wait_partial(c.nodes)
        assert run("token", "add", "guest", "--read", "*", "--node", first.url).code == 0
        phone.kill()

        def lost(node):
            return node.ask("POST", "/v1/records?wait=1", "raw").json()["reach"].get("lost")

        wait_until(lambda: lost(first) == lost(second) == ["phone"], "the phone is lost")
        assert run("forget", "phone", "--node", first.url).code == 0
        wait_until(lambda: lost(second) is None, "another node has forgotten it")
        assert "phone" not in run("token", "revoke", "guest", "--node", second.url).err
