"""Send beacons by real multicast on the loopback interface."""

import os
import socket
import subprocess
import sys

import ifaddr
import pytest
import trio

from cluster.discovery.beacon import Beacon, BeaconCodec, open_beacon_key
from cluster.discovery.multicast import LOOPBACK_INTERFACE, Discovery, own_addresses
from tests.foreign import need
from tests.processes import ROOT

GROUP = "239.255.77.79"


def ignore(beacon: Beacon, source: str) -> None: ...


def test_an_address_of_several_interfaces_is_listed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """A server often gives all its point-to-point tunnels the same address."""
    addresses = {"lo": "127.0.0.1", "eth0": "192.0.2.7", "tun0": "10.8.0.1", "tun1": "10.8.0.1"}
    adapters = [ifaddr.Adapter(name, name, [ifaddr.IP(ip, 32, name)]) for name, ip in addresses.items()]
    monkeypatch.setattr(ifaddr, "get_adapters", lambda: adapters)
    assert own_addresses() == ["192.0.2.7", "10.8.0.1"]


INNER = "docker0 docker_gwbridge podman1 cni-podman0 virbr0 lxcbr0 lxdbr0 incusbr0 vboxnet0 vmnet8"
COMPOSE = " ".join(f"br-{number:012x}" for number in range(14))


@pytest.mark.parametrize(
    ("made", "offered"),
    [
        pytest.param(f"{INNER} eth0", f"eth0 {INNER}", id="a LAN device that came last"),
        pytest.param(f"eth0 docker0 {COMPOSE} tailscale0", f"eth0 tailscale0 docker0 {COMPOSE}", id="a VPN"),
        pytest.param("eth0 wg0", "eth0 wg0", id="a default route through a VPN"),
        pytest.param("virbr0", "virbr0", id="a host that only its guests reach"),
        pytest.param(
            "br-lan br0 vmbr0 docker0lan wan", "br-lan br0 vmbr0 docker0lan wan", id="a LAN's bridge"
        ),
    ],
)
def test_bridges_to_containers_and_virtual_machines_come_last(monkeypatch, made, offered):
    addresses = {name: f"10.0.{number}.1" for number, name in enumerate(made.split())}
    adapters = [ifaddr.Adapter(name, name, [ifaddr.IP(ip, 24, name)]) for name, ip in addresses.items()]
    monkeypatch.setattr(ifaddr, "get_adapters", lambda: adapters)
    assert own_addresses() == [addresses[name] for name in offered.split()]


async def test_interfaces_may_come_and_go() -> None:
    """A node may start before its network is ready, and the network may go away and come back."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind((GROUP, 0))
        port = free.getsockname()[1]
    codec, there, heard = BeaconCodec([open_beacon_key("c")]), list[str](), list[Beacon]()
    early = Discovery(GROUP, port, lan=True, codec=codec, addresses=lambda: list(there))
    other = Discovery(GROUP, port, lan=False, codec=codec)
    beacon, came = Beacon(bytes(16), 7946, 1), trio.Event()

    def on_beacon(beacon: Beacon, source: str) -> None:
        heard.append(beacon)
        came.set()

    async with trio.open_nursery() as nursery:
        await nursery.start(early.run, ignore)
        await nursery.start(other.run, on_beacon)
        early.announce(beacon)
        at_first = early.interfaces
        there.append(LOOPBACK_INTERFACE)
        early.announce(beacon)
        later = early.interfaces
        with trio.fail_after(5):
            await came.wait()
        there.clear()
        early.announce(beacon)
        at_last = early.interfaces
        there.append(LOOPBACK_INTERFACE)
        early.announce(beacon)
        again = early.interfaces
        nursery.cancel_scope.cancel()

    assert (at_first, later, at_last, again) == ([], [LOOPBACK_INTERFACE], [], [LOOPBACK_INTERFACE])
    assert heard[0] == beacon


KINDS = {"local": (False, False), "open lan": (True, True), "lan with a key": (True, False)}


@pytest.mark.parametrize(
    ("sender", "source", "hearers"),
    [
        ("local", "127.0.0.1", ["local", "lan with a key"]),
        ("lan with a key", "127.0.0.1", ["local", "lan with a key"]),
        ("open lan", "127.0.0.1", ["open lan"]),
        ("open lan", "192.0.2.7", ["open lan", "lan with a key"]),
    ],
)
def test_which_beacons_count(sender, source, hearers):
    """On Windows the receiver is bound to all addresses, so datagrams from any interface reach it."""
    sent, heard = [], []

    def discovery(kind):
        lan, is_keyless = KINDS[kind]
        return Discovery(GROUP, 1, lan=lan, codec=BeaconCodec([open_beacon_key("c")]), is_keyless=is_keyless)

    class Socket:
        def __init__(self):
            self.waiting = list(sent)

        def sendto(self, datagram, address):
            sent.append(datagram)

        def recvfrom(self, size):
            if not self.waiting:
                raise BlockingIOError
            return self.waiting.pop()[:size], (source, 1)

    announcer = discovery(sender)
    announcer._senders[source] = Socket()
    announcer.announce(Beacon(bytes(16), 7946, 1))
    for kind in KINDS:
        discovery(kind)._drain(Socket(), lambda *_, kind=kind: heard.append(kind), pytest.fail)
    assert heard == hearers


async def hear_own_beacon_on(count):
    discovery = Discovery(GROUP, 7946, lan=True, codec=BeaconCodec([open_beacon_key("c")]))
    send, receive = trio.open_memory_channel(100)
    async with trio.open_nursery() as nursery:
        await nursery.start(discovery.run, lambda _, source: send.send_nowait(source))
        assert len(discovery.interfaces) == count
        discovery.announce(Beacon(bytes(16), 7946, 1))
        with trio.fail_after(30):
            assert {await receive.receive() for _ in range(count)} == set(discovery.interfaces)
        nursery.cancel_scope.cancel()


@pytest.mark.heavy
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a network namespace")
def test_beacons_pass_on_more_interfaces_than_one_socket_can_join():
    need("unshare", "ip")
    bridges = "".join(
        f"link add b{n} up type bridge\naddress add 10.9.{n}.1/24 dev b{n}\n" for n in range(25)
    )
    program = "import trio, tests.cluster.discovery.test_multicast as t; trio.run(t.hear_own_beacon_on, 25)"
    command = ["unshare", "--net", "sh", "-ec", 'ip -batch -; "$0" -c "$1"', sys.executable, program]
    subprocess.run(command, input=bridges.encode(), cwd=ROOT, check=True)


async def hear_own_beacon_on_new_devices(count):
    def ip(*lines):
        subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)

    create = ("link add b0 up type bridge", "address add 10.9.0.1/24 dev b0")
    ip(*create)
    discovery = Discovery(GROUP, 7946, lan=True, codec=BeaconCodec([open_beacon_key("c")]))
    send, receive = trio.open_memory_channel(100)
    async with trio.open_nursery() as nursery:
        await nursery.start(discovery.run, lambda beacon, _: send.send_nowait(beacon))
        for number in range(1, count + 1):
            ip("link delete b0", *create)
            beacon = Beacon(number.to_bytes(16), 7946, 1)
            discovery.announce(beacon)
            discovery.announce(beacon)
            with trio.fail_after(10):
                while await receive.receive() != beacon:
                    pass
        nursery.cancel_scope.cancel()


@pytest.mark.heavy
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a network namespace")
def test_beacons_pass_after_a_device_is_created_anew_with_the_same_address():
    """That happens more often than one socket can join groups."""
    need("unshare", "ip")
    call = "trio.run(t.hear_own_beacon_on_new_devices, 25)"
    program = f"import trio, tests.cluster.discovery.test_multicast as t; {call}"
    subprocess.run(["unshare", "--net", sys.executable, "-c", program], cwd=ROOT, check=True)


async def test_a_second_address_of_a_device_is_announced_and_outlasts_the_first():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind((GROUP, 0))
        port = free.getsockname()[1]
    there = ["127.0.0.1", "127.0.0.2"]
    codec = BeaconCodec([open_beacon_key("c")])
    discovery = Discovery(GROUP, port, lan=True, codec=codec, addresses=lambda: there)
    send, receive = trio.open_memory_channel(100)
    async with trio.open_nursery() as nursery:
        await nursery.start(discovery.run, lambda _, source: send.send_nowait(source))
        while there:
            discovery.announce(Beacon(bytes(16), 7946, 1))
            assert discovery.interfaces == there
            with trio.fail_after(30):
                assert sorted([await receive.receive() for _ in there]) == there
            del there[0]
        nursery.cancel_scope.cancel()
