"""From nothing to a closed cluster with the README's lines, and removing a machine from it."""

import json
import re
import stat
import time
from contextlib import ExitStack

import pytest

from tests.hosts.machines import Machine, wait_linked
from tests.hosts.network import network
from tests.processes import wait_until

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    folder = tmp_path_factory.mktemp("homes")
    with network(4) as net, ExitStack() as stack:
        first, second, third, stranger = (Machine(host, folder, stack) for host in net.hosts)
        # Its first address is one that the others cannot reach, like that of a container bridge.
        first.host.space.run("ip", "addr", "add", "172.17.0.1/16", "dev", "lo")
        first.run("dayfly init --ttl 2h --cluster home")
        assert "dayfly up" in first.run("dayfly invite", 3)
        first.up()
        (line,) = first.run("dayfly invite").splitlines()
        assert line.startswith("dayfly join 172.17.0.1:7946,10.77.0.1:7946/")
        assert "already set up" in first.run(line, 1)
        (second.home / ".local").touch()
        assert "cannot write" in second.run(line, 1)
        (second.home / ".local").unlink()
        said = second.run(line)
        assert "dayfly up" in said
        assert "dayfly service install" in said
        second.up()
        third.run("dayfly join", stdin=second.run("dayfly invite"))
        third.up()
        wait_linked(first, second, third)
        yield first, second, third, stranger, line


def test_the_cluster_is_closed_and_a_stranger_learns_why(machines):
    first, second, third, stranger, used = machines
    first.run("dayfly post hello")
    wait_until(lambda: third.has("hello"), "the record arrives")
    assert [stranger.ask(each, "/v1/records")[0] for each in (first, second, third)] == [401] * 3
    assert {stat.S_IMODE(path.stat().st_mode) for path in third.home.rglob("*.key")} == {0o600}
    (joined,) = [line for line in first.log.read_text().splitlines() if "a machine joined" in line]
    assert json.loads(joined).items() >= {"name": "host2", "address": "10.77.0.2"}.items()

    assert "dayfly invite" in stranger.run("dayfly join 10.77.0.1:7946", 2)
    assert "already used, by host2 at 10.77.0.2" in stranger.run(used, 1)
    expired = first.run("dayfly invite --expires 1s")
    time.sleep(1)
    assert "has expired" in stranger.run(expired, 1)
    start, secret = first.run("dayfly invite").split("/")
    assert "altered" in stranger.run(f"{start}/{'AB'[secret[0] == 'A']}{secret[1:]}", 1)
    assert list(stranger.home.iterdir()) == []
    assert first.linked() == ["host2", "host3"]


def test_a_token_for_a_bare_address_never_travels_unencrypted(machines):
    first, *_, stranger, _ = machines
    token = first.token("bare")
    listing = f"dayfly list --node {first.host.address} --token {token}"
    refusal = stranger.run(listing, 3)
    assert [way for way in ("dayfly login", "--ca", "http://") if way not in refusal] == []
    login = f"dayfly login {first.host.address} --token {token}"
    (pin,) = re.findall(r"\b(?:[0-9A-F]{2}:){31}[0-9A-F]{2}", stranger.run(login, 2))
    stranger.run(f"{login} --fingerprint {pin}")
    stranger.run(listing)
    stranger.run("dayfly logout")
    first.run("dayfly token revoke bare")
    assert "came unencrypted" not in first.log.read_text()


def test_a_removed_machine_can_neither_link_nor_read(machines):
    """The new key never travels over links, and the tokens that the machine knew are revoked."""
    first, second, third, stranger, _ = machines
    kept, held = first.token("kept"), third.token("held")
    assert third.ask(second, "/v1/records", held)[0] == 200
    assert "no peer is called 'host9'" in first.run("dayfly rekey --remove host9 --yes", 1)
    assert "Tokens to revoke: held, kept" in first.run("dayfly rekey --remove host3", 2)

    (line,) = first.run("dayfly rekey --remove host3 --keep kept --yes").splitlines()
    late = third.token("late")
    assert third.ask(second, "/v1/records", late)[0] == 200
    pending = second.run("dayfly invite")
    assert "not used up" in first.run(line, 1)
    second.run(line)

    wait_linked(first, second)
    assert "key has changed" in stranger.run(pending, 1)
    assert "already used" in third.run(line, 1)
    assert "has retired" in second.run(third.run("dayfly invite --rekey"), 1)
    for each in (first, second):
        statuses = [third.ask(each, "/v1/records", token)[0] for token in ("", held, late, kept)]
        assert statuses == [401, 401, 401, 200]
    first.run("dayfly post afterwards")
    wait_until(lambda: second.has("afterwards"), "the record arrives")

    def refused():
        # A host whose own dial was refused is listed once more, without a port.
        peers = third.admin("/v1/peers")["peers"]
        hosts = {peer["address"].partition(":")[0] for peer in peers if peer.get("code") == "key"}
        return hosts >= {first.host.address, second.host.address}

    wait_until(refused, "both nodes refuse the old key", 60)
    assert third.linked() == []
    assert not third.has("afterwards")
    keys = [next(each.home.rglob("cluster.key")).read_text() for each in (first, second, third)]
    assert keys[0] == keys[1] != keys[2]


def test_changing_clusters_over_ipv6_then_removing_the_inviter_across_a_kill(tmp_path):
    with network(3) as net, ExitStack() as stack:
        first, second, third = (Machine(host, tmp_path, stack) for host in net.hosts)
        for host in net.hosts:
            host.space.run("ip", "addr", "add", f"fd00::{host.number}/64", "dev", "eth0", "nodad")
        for each in (first, second):
            each.run("dayfly init")
            each.up()
        foreign = second.token("foreign")
        second.run(first.run("dayfly invite --address fd00::1") + " --force")
        third.run(first.run("dayfly invite"))
        second.kill()
        second.up()
        third.up()
        wait_linked(first, second, third)
        held = first.token("held")
        assert [third.ask(second, "/v1/records", token)[0] for token in (foreign, held)] == [401, 200]

        second.run("dayfly rekey --remove host1 --yes")
        second.kill()
        second.up()
        third.run(second.run("dayfly invite --rekey"))
        wait_linked(second, third)
        assert [first.ask(each, "/v1/records", held)[0] for each in (second, third)] == [401, 401]
        assert "fd00::1" not in next(second.home.rglob("dayfly.toml")).read_text()
