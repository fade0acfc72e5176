"""A script that carries a node with `forget_on_stop` leaves no machine behind, although it has no disk."""

import os

import pytest

from dayfly import Client, run_node
from tests.dayfly.cli.owner import key, run  # noqa: F401 - fixtures
from tests.dayfly.commands import PATIENT
from tests.processes import cluster, wait_until
from tests.releases.wheels import LAST, unpack

# ruff: noqa: F811
pytestmark = pytest.mark.heavy

RUNS = 36 if os.environ.get("DAYFLY_TEST_LONG") else 3


def listed(node):
    return sorted(peer["name"] or peer["address"] for peer in node.get("/v1/peers")["peers"])


def is_running(name, seen_by):
    peers = seen_by.get("/v1/peers")["peers"]
    return any(peer["name"] == name and peer["state"] != "lost" for peer in peers)


def run_script(c, home, key, **settings):
    peer = home.get("/v1/node")["peer"]
    with run_node(cluster=c.name, key_file=key, join=peer, forget_on_stop=True, **settings) as node:
        Client(node.url).post("hello", wait=2)


@pytest.mark.parametrize(
    ("size", "mesh_max", "release"), [(2, 64, LAST), (5, 4, None)], ids=["old bystander", "partial views"]
)
def test_only_a_node_that_was_killed_is_missed(key, run, tmp_path, size, mesh_max, release):
    with cluster("--key-file", key, "--mesh-max", str(mesh_max)) as c:
        c.constants |= PATIENT
        home = c.add("--name", "home", "--data-dir", str(tmp_path / "home"), multicast=False).wait_ready()
        join = "--join", home.get("/v1/node")["peer"]
        killed = c.add("--name", "killed", "--forget-on-stop", *join, multicast=False).wait_ready()
        if release:
            c.code = unpack(tmp_path / "old", release)
        names = ["home", *(f"n{number}" for number in range(1, size))]
        others = [c.add("--name", name, *join, multicast=False).wait_ready() for name in names[1:]]
        nodes = dict(zip(names, [home, *others], strict=True))
        for name in ("home", "n1", "last"):
            assert run("token", "add", name, "--post", "x/", "--node", "home").code == 0

        for _ in range(RUNS):
            run_script(c, home, key, mesh_max=mesh_max)

        for name, node in nodes.items():
            expected = sorted({*names, "killed"} - {name})
            wait_until(lambda node=node, expected=expected: listed(node) == expected, f"{name} forgets")
        for name in ("home", "n1"):
            revoked = run("token", "revoke", name, "--node", name)
            assert revoked.code == 0, revoked.err

        killed.kill()
        wait_until(lambda: not is_running("killed", home), "the node is lost")
        revoked = run("token", "revoke", "last", "--node", "home")
        assert revoked.code == 4
        assert "killed" in revoked.err


def test_a_node_with_a_disk_does_not_look_for_the_script_after_a_restart(key, tmp_path):
    with cluster("--key-file", key) as c:
        home = c.add("--data-dir", str(tmp_path / "home"), multicast=False).wait_ready()
        run_script(c, home, key)
        wait_until(lambda: listed(home) == [], "the script is forgotten")
        home.process.terminate()
        assert home.process.wait(60) == 0
        assert listed(home.start().wait_ready()) == []
