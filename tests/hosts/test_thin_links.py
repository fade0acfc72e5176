"""Real nodes behind a thin link. `scripts/bench.py links` has the scenarios that take minutes."""

import json
import secrets
import subprocess
from contextlib import ExitStack

import pytest

from tests.hosts.internet import dayfly
from tests.hosts.machines import Machine, wait_linked
from tests.hosts.namespaces import NotPermitted
from tests.hosts.nodes import PEER_PORT, host_cluster, seconds
from tests.hosts.thin_link import Shape, thin_link
from tests.processes import wait_until

pytestmark = pytest.mark.heavy

FAST = Shape(100_000, 0, 1)


@pytest.fixture
def link():
    try:
        with thin_link(FAST) as made:
            yield made
    except NotPermitted as reason:
        pytest.skip(str(reason))


def ready_finding(node):
    _, output = dayfly(node, "doctor", "--json")
    (finding,) = (line for line in map(json.loads, output.splitlines()) if line["check"] == "ready")
    return finding["found"]


def behind_warnings(node):
    return [each for each in node.get("/v1/status")["warnings"] if "behind host1 by about" in each["found"]]


def trailing_warnings(node):
    return [each for each in node.get("/v1/status")["warnings"] if "host2 is behind this" in each["found"]]


@pytest.mark.alarm(rings="trailing", ends="trailing")
def test_a_node_says_that_it_is_behind_until_it_has_caught_up(link, tmp_path):
    with host_cluster("--down-after", "5m") as cluster:
        cluster.constants["node.apps.alerts.status.links.BEHIND_WARN_S"] = 0
        shop = cluster.add_on(link.hosts[0], "--data-dir", str(tmp_path / "shop"), multicast=False)
        join = ("--join", f"{shop.host.address}:{PEER_PORT}")
        vps = cluster.add_on(link.hosts[1], "--data-dir", str(tmp_path / "vps"), *join, multicast=False)
        cluster.wait_linked()
        link.shape = Shape(256, 20, 1)
        shop.post_batch([secrets.token_urlsafe(3000) for _ in range(1000)], "till/")

        wait_until(lambda: behind_warnings(vps), "the status warns")
        assert ready_finding(vps).startswith("the node is behind host1 by about ")
        assert vps.get("/v1/status")["ok"]
        assert vps.answers
        wait_until(lambda: trailing_warnings(shop), "the other node's status warns too")
        assert shop.get("/v1/status")["ok"]

        link.shape = FAST
        cluster.wait_equal(1000)
        assert behind_warnings(vps) == []
        wait_until(lambda: not trailing_warnings(shop), "the other node has the new count")
        assert ready_finding(vps) == "the node has caught up with its cluster"


def test_a_machine_is_invited_and_links_over_a_long_round_trip(link, tmp_path):
    link.shape = Shape(256, 1000 * seconds(1.6, 3), 1)
    with ExitStack() as stack:
        server, boat = (Machine(host, tmp_path, stack) for host in link.hosts)
        server.run("dayfly init")
        server.up()
        server.admin("/v1/records", {"raw": "storm warning"})
        boat.run(server.run("dayfly invite"))
        boat.up()
        wait_linked(server, boat)
        wait_until(lambda: boat.has("storm warning"), "the record arrives")

        link.shape = Shape(256, 2200, 1)
        wait_until(lambda: boat.admin("/v1/peers")["peers"][0].get("rtt_ms"), "a ping has measured the link")
        # The exit code is left out, because a busy machine is a finding too.
        output, _ = boat.start("dayfly doctor --json", stdout=subprocess.PIPE).communicate()
        findings = map(json.loads, output.splitlines())
        (join,) = (each["found"] for each in findings if each["check"] == "join")
        assert " answers at " in join
