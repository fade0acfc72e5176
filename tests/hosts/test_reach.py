"""Whom a node serves that only `--lan` has opened. The ranges for documentation stand for the internet."""

import json
from pathlib import Path

import pytest

from tests.hosts.network import network
from tests.hosts.nodes import HostNode, ask, host_cluster, lan_node
from tests.processes import wait_until

pytestmark = pytest.mark.heavy

SERVER, SERVER_6 = "203.0.113.1", "2001:db8:1::1"
STRANGER = "198.51.100.2"
WEBSOCKET = {
    "connection": "upgrade",
    "upgrade": "websocket",
    "sec_websocket_version": "13",
    "sec_websocket_key": "dGhlIHNhbXBsZSBub25jZQ==",
}


def address(host, *networks):
    """Replace the host's addresses. It still reaches every other host, as if through a router."""
    lines = ["addr flush dev eth0 scope global"]
    lines += [f"addr add {each} dev eth0{' nodad' * (':' in each)}" for each in networks]
    lines += ["route replace 0.0.0.0/0 dev eth0", "route replace ::/0 dev eth0"]
    host.space.run("ip", "-batch", "-", script="\n".join(lines) + "\n")
    with host.space.entered():
        Path("/proc/sys/net/ipv4/conf/eth0/rp_filter").write_text("0")


def test_clients_beyond_the_local_network_are_refused_on_every_way_in():
    with network(4) as net, host_cluster() as cluster:
        server, stranger, neighbour, branch = net.hosts
        address(server, f"{SERVER}/24", f"{SERVER_6}/128")
        address(stranger, f"{STRANGER}/24", "2001:db8:2::2/64")
        address(neighbour, "203.0.113.3/24", "2001:db8:1::3/64")
        address(branch, "100.64.0.4/24")
        proxies = ("--trusted-proxy", STRANGER, "--trusted-proxy", "203.0.113.3")
        node = lan_node(cluster, server, "server", "--open", *proxies)
        lan_node(cluster, server, "server", "--http", "[::]:8081", port=8081)
        cluster.wait_listening()

        for method, path, headers in (
            ("GET", "/listAllRecentData", {}),
            ("GET", "/healthz", {}),
            ("POST", "/postNewData", {}),
            ("POST", "/v1/records", {}),
            ("POST", "/topic", {}),
            ("GET", "/v1/ws", WEBSOCKET),
            ("GET", "/websocket", WEBSOCKET),
            ("GET", "/v1/records", {"x_forwarded_for": "10.0.0.1"}),
        ):
            for at in (SERVER, SERVER_6):
                assert ask(stranger, at, method, path, **headers)[0] == 403, (path, at)
        problem = json.loads(ask(stranger, SERVER, "GET", "/v1/records")[2])
        assert problem["code"] == "lan-only"
        assert "--http '[::]:8080'" in problem["detail"]
        for method, path in (("GET", "/v1/records"), ("POST", "/topic")):
            assert ask(neighbour, SERVER, method, path, x_forwarded_for="192.0.2.9")[0] == 403
        assert node.records == 0

        assert ask(neighbour, SERVER, "POST", "/topic", x_forwarded_for="10.0.0.1")[0] == 200
        for host, at in ((neighbour, SERVER), (neighbour, SERVER_6), (branch, SERVER), (server, "::1")):
            assert ask(host, at, "GET", "/v1/records")[0] == 200, at
        assert ask(stranger, SERVER, "GET", "/v1/records", port=8081)[0] == 200


def test_a_node_beyond_the_local_network_links_only_if_join_names_it():
    with network(2) as net, host_cluster() as cluster:
        server, stranger = net.hosts
        address(server, f"{SERVER}/24")
        address(stranger, f"{STRANGER}/24")
        node = lan_node(cluster, server, "server", "--no-multicast")
        cluster.wait_listening()
        node.post("for the LAN", "id")
        far = lan_node(cluster, stranger, "far", "--no-multicast", "--join", f"{SERVER}:7946")
        cluster.wait_listening()
        wait_until(lambda: far.up or "--peer '[::]:7946'" in far.log.read_text(), "the server answers")
        assert (far.up, far.records) == ([], 0)

        node.kill()
        node.arguments += ["--join", f"{STRANGER}:1"]  # Nothing is at that port, so the other node must dial.
        node.start()
        cluster.wait_listening()
        cluster.wait_up(90)
        assert ask(stranger, SERVER, "GET", "/v1/records")[0] == 200


@pytest.mark.parametrize("has_network", [True, False])
def test_a_node_for_the_network_does_not_link_with_one_for_this_machine(has_network):
    with network(1) as net, host_cluster() as cluster:
        (host,) = net.hosts
        if not has_network:
            host.space.run("ip", "address", "flush", "scope", "global")

        def plain_node(port):
            node = HostNode(host, ["--cluster", cluster.name, "--http", str(port)], port, None)
            cluster.nodes.append(node.start())
            return node

        plain = [plain_node(8080)]
        plain[0].wait_ready()
        plain[0].post("for this machine", "id")
        lan = [lan_node(cluster, host, "desk", "--http", str(port), port=port) for port in (8081, 8082)]
        plain.append(plain_node(8083))
        for node in plain + lan:
            node.wait_ready()
            wait_until(lambda node=node: node.up, "each node has found its like")
        assert [(len(node.up), node.records) for node in plain + lan] == [(1, 1), (1, 1), (1, 0), (1, 0)]
