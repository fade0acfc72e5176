"""A node finds its peers although DNS or multicast does not work at its start."""

import os
import socket

from structlog.testing import capture_logs

from tests.cluster.peer import config, running, until

GROUP = "239.255.77.79"


async def test_a_join_name_that_dns_does_not_know_yet_is_reported_and_tried_again(monkeypatch):
    """After a power cut, a node often starts before the router that answers for the name."""
    addresses = {"127.0.0.1": "127.0.0.1"}
    getaddrinfo = socket.getaddrinfo

    def look_up(host, *more, **options):
        name = os.fsdecode(host)  # trio passes bytes.
        if name not in addresses:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return getaddrinfo(addresses[name], *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    async with running(config()) as server:
        join = f"server.test:{server.cluster.port}"
        async with running(config(("join", join))) as node:
            await until(lambda: any(peer.error for peer in node.cluster.status().peers), "the lookup fails")
            (missing,) = node.cluster.status().peers
            assert missing.error == f"cannot look up '{join}': unknown name"
            addresses["server.test"] = "127.0.0.1"
            await until(lambda: server.id in node.cluster.links, "the nodes link")


async def test_a_node_whose_multicast_port_is_taken_says_so_and_can_be_joined():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other_program, capture_logs() as logs:
        other_program.bind((GROUP, 0))
        group = f"{GROUP}:{other_program.getsockname()[1]}"
        async with (
            running(config(("multicast", group))) as node,
            running(config(("join", f"127.0.0.1:{node.cluster.port}"))) as joining,
        ):
            await until(lambda: joining.id in node.cluster.links, "the nodes link")
    assert "multicast does not work; use --join to find other nodes" in [entry["event"] for entry in logs]
