"""Test beacons. Only nodes of the same cluster can read them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.discovery.beacon import BEACON_BYTES, Beacon, BeaconCodec, open_beacon_key

OURS, OTHERS = BeaconCodec([open_beacon_key("c")]), BeaconCodec([open_beacon_key("other")])

beacons = st.builds(
    Beacon, st.binary(min_size=16, max_size=16), st.integers(1, 65535), st.integers(0, 2**64 - 1)
)


@pytest.mark.heavy
@given(beacons)
def test_a_beacon_survives_the_wire(beacon: Beacon) -> None:
    datagram = OURS.encode(beacon)

    assert len(datagram) == BEACON_BYTES <= 120
    assert OURS.decode(datagram) == beacon


@given(beacons)
def test_another_cluster_cannot_read_a_beacon(beacon: Beacon) -> None:
    """The name of the cluster is the key to its beacons. Others only see that there is a cluster."""
    datagram = OURS.encode(beacon)
    assert OTHERS.decode(datagram) is None
    assert OURS.decode_other(datagram) is None
    cluster, seen = OTHERS.decode_other(datagram) or (b"", None)
    assert seen == beacon
    assert OTHERS.decode_other(OURS.encode(Beacon(bytes(16), 1, 1))) == (cluster, Beacon(bytes(16), 1, 1))


@given(beacons, st.integers(0, BEACON_BYTES - 1), st.integers(1, 255))
def test_a_damaged_beacon_is_dropped(beacon: Beacon, at: int, flip: int) -> None:
    damaged = bytearray(OURS.encode(beacon))
    damaged[at] ^= flip

    assert OURS.decode(bytes(damaged)) is None


@given(st.binary(max_size=200))
def test_junk_is_dropped(junk: bytes) -> None:
    assert (OURS.decode(junk), OURS.decode_other(junk)) == (None, None)


def test_a_beacon_without_a_port_is_dropped() -> None:
    assert OURS.decode(OURS.encode(Beacon(bytes(16), 0, 1))) is None


def test_a_node_whose_clock_was_set_back_is_heard() -> None:
    """After that, the node's start time is earlier than before. Its beacons are still accepted."""
    codec = BeaconCodec([b"k" * 32])
    for epoch_ms in (2, 1, 2):
        beacon = Beacon(bytes(16), 7946, epoch_ms)
        assert codec.decode(codec.encode(beacon)) == beacon


@given(beacons)
def test_a_beacon_is_accepted_under_any_key_and_sent_under_the_first(beacon: Beacon) -> None:
    """So nodes still find each other while their keys are being replaced."""
    old, new = b"o" * 32, b"n" * 32

    assert BeaconCodec([old, new]).decode(BeaconCodec([new, old]).encode(beacon)) == beacon
    assert BeaconCodec([new]).decode(BeaconCodec([new, old]).encode(beacon)) == beacon
    assert BeaconCodec([old]).decode(BeaconCodec([new, old]).encode(beacon)) is None
