"""Which addresses count as the local network."""

import ifaddr
import pytest

from cluster.discovery import local_network

LOCAL = "127.0.0.2 ::1 10.1.2.3 172.31.0.1 192.168.9.9 100.64.0.1 169.254.0.1 fd00::1 fe80::1%eth0"
OWN_SUBNETS = "203.0.113.127 2001:db8:1::ffff"
JOINED = "192.0.2.7 2001:db8:7::7"
BEYOND = "203.0.113.128 172.32.0.1 100.128.0.1 2001:db8:1:1::1 192.0.2.8 2001:db8:7::8 unknown"


@pytest.mark.parametrize("host", f"{LOCAL} {OWN_SUBNETS} {JOINED} {BEYOND}".split())
def test_private_ranges_own_subnets_and_joined_hosts_are_local(monkeypatch, host):
    ips = [ifaddr.IP("203.0.113.1", 25, "eth0"), ifaddr.IP(("2001:db8:1::1", 0, 0), 128, "eth0")]
    monkeypatch.setattr(ifaddr, "get_adapters", lambda: [ifaddr.Adapter("eth0", "eth0", ips)])
    monkeypatch.setattr(local_network, "_own_subnets", local_network._own_subnets.__wrapped__)
    is_local = local_network.is_on_lan(host, lambda: ["192.0.2.7:7946", "[2001:db8:7::7]:1"])
    assert is_local == (host not in BEYOND.split())
