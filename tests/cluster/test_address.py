"""Test how addresses are read from text."""

import pytest

from cluster.address import counted_address, format_address, parse_address
from cluster.keys.invitation import is_invitation_address
from cluster.links.transport import resolve


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:80", "127.0.0.1", 80),
        ("node.example:65535", "node.example", 65535),
        ("[::1]:7000", "::1", 7000),
        ("localhost:0", "localhost", 0),
    ],
)
def test_host_and_port_are_read_and_written_back(text: str, host: str, port: int) -> None:
    assert parse_address(text) == (host, port)
    assert format_address(host, port) == text


def test_the_host_may_be_left_out_where_there_is_a_default() -> None:
    """The port is always required."""
    assert parse_address(":7", host_optional=True) == ("", 7)
    with pytest.raises(ValueError, match="no host"):
        parse_address("", host_optional=True)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("host", "no port"),
        ("host:", "no port"),
        (":80", "no host"),
        ("host:65536", "0 to 65535"),
        ("host:-1", "0 to 65535"),
        ("host:8o8o", "0 to 65535"),
        ("host:٣", "0 to 65535"),
        ("::1:80", "IPv6"),
        ("[::1", "[address]:port"),
        ("[::1]80", "[address]:port"),
        ("", "no host"),
    ],
)
def test_a_bad_address_is_refused_with_the_reason(text: str, complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint.replace("[", r"\[")):
        parse_address(text)


@pytest.mark.parametrize(
    ("address", "counted"),
    [
        ("10.1.2.3", "10.1.2.3"),
        ("::ffff:10.1.2.3", "10.1.2.3"),
        ("2001:db8::1", "2001:db8::/64"),
        ("2001:db8::ffff:ffff:ffff:ffff", "2001:db8::/64"),
        ("2001:db8:0:1::", "2001:db8:0:1::/64"),
        ("::1", "::1"),
        ("fe80::1%eth0", "fe80::1%eth0"),
        ("", ""),
    ],
)
def test_a_host_is_counted_once_however_many_addresses_it_has(address: str, counted: str) -> None:
    """An IPv6 host counts by its /64 network. An IPv4 address counts the same in both notations. Loopback and
    link-local addresses count one by one.
    """
    assert counted_address(address) == counted


async def test_an_ipv6_address_keeps_its_zone():
    assert await resolve("[fe80::a%1]:7946") == ["[fe80::a%1]:7946"]
    assert is_invitation_address("[fe80::a%eth0.7]:7946")
    for text in ("%PATH%:7946", "10.0.0.1%eth0:7946", "[fe80::a%]:7946", "[fe80::a%$x]:7946"):
        assert not is_invitation_address(text)
