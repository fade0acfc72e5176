"""Provide a network of ten hosts. The tests use it one after another, and each test starts without faults."""

from collections.abc import Generator

import pytest

from tests.hosts.network import Network, network


@pytest.fixture(scope="session")
def ten_hosts() -> Generator[Network]:
    """Create ten hosts on one network."""
    with network(10) as made:
        yield made


@pytest.fixture
def net(ten_hosts: Network) -> Generator[Network]:
    """Provide the ten hosts. After the test, all faults in the network are removed."""
    try:
        yield ten_hosts
    finally:
        ten_hosts.heal()
