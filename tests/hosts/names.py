"""A host name whose addresses a test can change."""

from collections.abc import Iterable
from pathlib import Path

from tests.hosts.network import Host

NAME = "peers.test"


def write_names(file: Path, hosts: Iterable[Host]) -> None:
    """Write the addresses of these hosts for the name. Change the file in place, because it is mounted on the
    hosts."""
    lines = ["127.0.0.1 localhost", *(f"{host.address} {NAME}" for host in hosts)]
    file.write_text("\n".join(lines) + "\n")
