"""Test the test network itself: each fault has exactly the described effect."""

import contextlib
import socket
import threading
import time
from collections.abc import Generator

import pytest

from tests.hosts.network import Host, Network, network

pytestmark = pytest.mark.heavy  # uses real time and ten processes

PORT = 9000


def datagrams_through(source: Host, target: Host, count: int = 1) -> int:
    """Send datagrams from one host to another. Return how many arrived."""
    came = 0
    with source.space.socket(socket.SOCK_DGRAM) as out, target.space.socket(socket.SOCK_DGRAM) as into:
        into.bind((target.address, PORT))
        for number in range(count):
            out.sendto(b"?", (target.address, PORT))
            # read at once, because a full buffer loses some
            into.settimeout(0.3 if number == count - 1 else 0.0)
            with contextlib.suppress(TimeoutError, BlockingIOError):
                while came <= number:
                    into.recv(1)
                    came += 1
    return came


@contextlib.contextmanager
def connection(client: Host, server: Host) -> Generator[tuple[socket.socket, socket.socket]]:
    """Connect two hosts by TCP. Both sockets have a time limit of half a second for reading."""
    with server.space.socket(socket.SOCK_STREAM) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((server.address, PORT))
        listener.listen()
        with client.space.socket(socket.SOCK_STREAM) as near:
            near.connect((server.address, PORT))
            far = listener.accept()[0]
            with far:
                near.settimeout(0.5)
                far.settimeout(0.5)
                yield near, far


def test_a_split_stops_every_packet_and_only_between_the_halves(net: Network) -> None:
    """Hosts in the same half reach each other. Hosts in different halves do not, until the split ends."""
    a, b, c, d = net.hosts[:4]
    across = [(a, c), (c, a), (b, d), (d, b)]
    # Now all hosts know each other's hardware addresses, so no later packet is lost for that reason.
    assert [datagrams_through(x, y) for x, y in across] == [1, 1, 1, 1]

    net.split([a, b])

    assert datagrams_through(a, b) == datagrams_through(c, d) == 1
    assert [datagrams_through(x, y) for x, y in across] == [0, 0, 0, 0]
    net.heal()
    assert [datagrams_through(x, y) for x, y in across] == [1, 1, 1, 1]


def test_a_connection_across_a_split_goes_silent_and_survives_it(net: Network) -> None:
    """During the split TCP gets neither a reset nor an end. Data that was sent meanwhile arrives after it."""
    with connection(net.hosts[0], net.hosts[1]) as (near, far):
        net.split(net.hosts[:1])
        near.sendall(b"meanwhile")
        for end in (near, far):
            with pytest.raises(TimeoutError):
                end.recv(1)
        net.heal()
        far.settimeout(10)

        assert far.recv(64) == b"meanwhile"


def test_a_one_way_cut_is_one_way(net: Network) -> None:
    """Packets from the first host to the second are lost, but not those in the other direction. A third host
    reaches both."""
    a, b, c = net.hosts[:3]
    assert datagrams_through(a, b) == datagrams_through(b, a) == 1

    net.cut(a, b)

    assert datagrams_through(a, b) == 0
    assert datagrams_through(b, a) == 1
    assert datagrams_through(a, c) == datagrams_through(c, b) == 1
    net.heal()
    assert datagrams_through(a, b) == 1


def test_loss_is_loss_of_the_share_that_was_asked_for(net: Network) -> None:
    """Without loss all 2,000 packets arrive. With 20 % loss about 1,600 arrive, and after `heal` all
    again."""
    a, b = net.hosts[:2]
    assert datagrams_through(a, b, 2000) == 2000

    net.lose(20)
    came = datagrams_through(a, b, 2000)
    net.heal()

    print(f"\n20 % loss: {came} of 2000 datagrams came through")
    assert 1500 < came < 1700, "1,600 ± 18 is one standard deviation"
    assert datagrams_through(a, b, 2000) == 2000


def test_a_rate_is_kept(net: Network) -> None:
    """Sending 200 kB takes almost a second at 2 Mbit/s, and hardly any time without the limit.

    Without the limit ten times as much is sent, so that a pause of this process does not look like a limit.
    """
    seconds: list[float] = []
    for rate, size in (("2mbit", 200_000), ("", 2_000_000)):
        if rate:
            net.slow(net.hosts[1], rate)
        with connection(net.hosts[0], net.hosts[1]) as (near, far):
            near.settimeout(10)
            far.settimeout(10)
            sender = threading.Thread(target=near.sendall, args=(bytes(size),))
            began = time.monotonic()
            sender.start()
            left = size
            while left:
                left -= len(far.recv(left))
            seconds.append(time.monotonic() - began)
            sender.join()
        net.heal()

    print(f"\n200 kB: {seconds[0]:.2f} s at 2 Mbit/s; 2 MB: {seconds[1]:.3f} s without a limit")
    assert seconds[0] > 0.6
    assert seconds[1] / 10 < seconds[0] / 2


def test_nothing_of_it_is_seen_outside_and_nothing_stays() -> None:
    """This machine has the same network interfaces before, during and after the test."""
    before = socket.if_nameindex()
    with network(3) as made:
        assert datagrams_through(made.hosts[0], made.hosts[2]) == 1
        with made.hosts[0].space.entered():
            assert {"lo", "eth0"} <= {name for _, name in socket.if_nameindex()}
        assert socket.if_nameindex() == before
    assert socket.if_nameindex() == before
