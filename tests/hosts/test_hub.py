"""A server, and homes behind NAT that reach only the server."""

import json
import os
import signal
import time
from pathlib import Path

import pytest

from tests.doctor import patient_doctor
from tests.hosts.internet import PRIVATE, dayfly, internet, states
from tests.hosts.namespaces import NotPermitted
from tests.hosts.nodes import LONG, PEER_PORT
from tests.processes import ROOT, wait_until
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy  # links time out in real time

HOMES = 8 if LONG else 3
LINKED_S_MAX = 5.0 if LONG else 10.0  # the promise, and room for a busy machine


@pytest.fixture
def net(request):
    try:
        with internet(*getattr(request, "param", (HOMES,))) as made:
            yield made
    except NotPermitted as reason:
        pytest.skip(str(reason))


def counted(node, *command, timeout="10s"):
    """Return the exit code, the confirming nodes and all nodes."""
    code, output = dayfly(node, *command, "--wait", "all", "--timeout", timeout, "--json")
    reach = json.loads(output.splitlines()[0])["reach"]
    return code, reach["ok"], reach["of"]


def status(node, id):
    return node.ask("GET", f"/v1/records/{id}").status


def test_receipts_count_every_home_until_it_is_lost_or_stopped(net):
    server = net.start_server()
    home, silent, stopped, *_ = [net.start_home(number) for number in range(HOMES)]
    net.wait_known()
    size = HOMES + 1
    for id in ("first", "second"):
        assert counted(home, "post", "--id", id, "text") == (0, size, size)
    assert counted(home, "retract", "first") == (0, size, size)
    assert {status(node, "first") for node in net.nodes} == {410}

    net.wan.split([net.sites[1].router])
    # Not the command: on a busy machine it can take longer to start than the link takes to time out.
    answer = home.ask("DELETE", "/v1/records/second?wait=all&timeout=2s")
    assert (answer.status, answer.json()["reach"]["ok"], answer.json()["reach"]["of"]) == (202, HOMES, size)
    assert status(silent, "second") == 200
    for node in (server, home):
        wait_until(lambda n=node: states(n)["home1"] == "lost", "the silent home is lost")
    assert "home1" in dayfly(home, "doctor")[1]

    stopped.signal(signal.SIGTERM)
    wait_until(lambda: states(home)["home2"] == "stopped", "the home is shown as stopped")
    assert counted(home, "post", "text") == (0, size - 2, size - 2)

    net.wan.heal()
    wait_until(lambda: status(silent, "second") == 410, "the retraction reaches the home that is back")


@pytest.mark.parametrize("net", [(2,)], indirect=True)
def test_a_laptop_confirms_nothing_while_it_is_away_and_links_soon_after(net):
    site, names = net.sites[1], net.folder / "hosts"
    names.write_text(f"127.0.0.1 localhost\n{net.server.address} server.test\n")
    server, home = net.start_server(), net.start_home(0)
    laptop = net.start(site.hosts[0], "laptop", "--join", f"server.test:{PEER_PORT}", names=names)
    net.wait_known()
    for number, new_address in enumerate((False, True, False, True) if LONG else (True,)):
        net.wan.split([site.router])
        wait_until(lambda: not laptop.peers, "the link times out")
        assert counted(laptop, "post", "--id", f"away{number}", "text", timeout="200ms") == (4, 1, 2)
        if new_address:
            site.router.move(f"{site.router.address.rpartition('.')[0]}.{100 + number}")
            laptop.host.move(f"{PRIVATE}.{100 + number}")
            site.route(laptop.host)
        time.sleep(LONG * 11.3 * number)
        net.wan.heal()
        print(f"linked after {wait_until(lambda: bool(laptop.up), 'it links', LINKED_S_MAX):.1f} s")
        net.wait_known()  # it learns of the home only after it has linked
        assert counted(laptop, "post", "back") == (0, 3, 3)
        wait_until(lambda id=f"away{number}": status(home, id) == 200, "its post reaches the home")
        assert states(server) == {"home0": "up", "laptop": "up"}
        assert states(home) == {"server": "up", "laptop": "member"}


@pytest.mark.parametrize("net", [(2, 3 if LONG else 2)], indirect=True)
def test_two_sites_with_one_link_are_one_cluster(net):
    here, there = net.sites
    here.forward(here.hosts[0])
    for name, site in (("here", here), ("there", there)):
        for number, host in enumerate(site.hosts):
            join = ("--join", f"{here.router.address}:{PEER_PORT}") if host is there.hosts[0] else ()
            net.start(host, f"{name}{number}", "--lan", "--peer", f"0.0.0.0:{PEER_PORT}", *join)
    net.wait_known()
    size = len(net.nodes)
    for node in net.nodes:
        assert counted(node, "post", "text") == (0, size, size)
    for node in net.nodes:
        assert node.records == size
        wait_until(lambda n=node: len(states(n)) == size - 1, f"no ghost on {node.arguments}", 15)


@pytest.mark.parametrize("net", [(2,)], indirect=True)
def test_a_file_crosses_a_server_without_a_disk_and_no_doctor_warns(net):
    net.start_server()
    homes = [net.start_home(number, "--data-dir", str(net.folder / str(number))) for number in range(2)]
    net.wait_known()
    file = net.folder / "file.bin"
    file.write_bytes(os.urandom(3_000_000))
    code, output = dayfly(homes[0], "send", str(file), "--timeout", "30s")
    assert code == 0, output
    for node in net.nodes:
        with node.host.space.entered():
            findings = patient_doctor("--json").lines
        assert findings
        assert [f for f in findings if f["level"] in ("warning", "bad")] == []
    homes[0].kill()
    assert homes[1].ask("GET", "/v1/files/file.bin").body == file.read_bytes()


@pytest.mark.parametrize("old", ["server", "home"])
def test_a_node_of_the_last_release_loses_nothing(net, old):
    code = Path(os.environ.get("DAYFLY_TEST_RELEASE", net.folder / "release"))
    if not code.exists():
        unpack(code)
    server = net.start_server(code=code if old == "server" else ROOT)
    for number in range(HOMES):
        net.start_home(number, code=code if (old, number) == ("home", 0) else ROOT)
    for node in net.nodes:
        node.wait_ready()
    wait_until(lambda: len(server.up) == HOMES, "all homes are linked")
    for node in net.nodes:
        node.post("short")
        node.post("large " * 20_000)
    took_s = wait_until(lambda: all(n.records == 2 * len(net.nodes) for n in net.nodes), "all hold all")
    print(f"all records everywhere after {took_s:.1f} s")
    assert all(node.listing() == server.listing() for node in net.nodes)
