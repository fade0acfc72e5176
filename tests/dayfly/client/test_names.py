"""A name with several addresses behaves like the list of them."""

import io
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from dayfly import BadOption, Client, NodeUnreachable
from dayfly.client.http.resolver import REFRESH_S, Resolver
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.client.mock_node import mock_node
from tests.processes import cluster, free_port, wait_until


@pytest.fixture
def dns(monkeypatch):
    """Provide the table that stands in for DNS, until the last thread that could use it has ended."""
    table = {}
    resolve = socket.getaddrinfo

    def getaddrinfo(host, *more, **options):
        if not host.endswith((".test", "localhost")):
            return resolve(host, *more, **options)
        if host not in table:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [each for ip in table[host] for each in resolve(ip, *more, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    before = set(threading.enumerate())
    yield table
    wait_until(
        lambda: not any(each.name.startswith("dayfly") for each in set(threading.enumerate()) - before),
        "the client's threads have ended",
    )


def is_looking_up():
    return any(each.name == "dayfly-dns" for each in threading.enumerate())


@pytest.mark.heavy
def test_posts_files_and_a_watch_leave_a_frozen_address_over_https(dns, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("dayfly.client.watching.stream.KEEPALIVE_S", 1)
    dns["all.test"] = ["127.0.0.1", "127.0.0.3"]
    certificate, key = make_certificate(tmp_path, hosts=("all.test",))
    port = free_port()
    url = f"https://all.test:{port}"
    with cluster("--http-cert", str(certificate), "--http-key", str(key), "--http-host", "all.test") as c:
        c.add("--http", f"127.0.0.1:{port}", multicast=False).wait_logged("node up")
        client = Client(url, ca=certificate, timeout_s=3600)
        with Client(url, ca=certificate).watch(since="all") as watch:
            client.post("before")
            assert watch.next(30).raw == "before"
            c.add("--http", f"127.0.0.3:{port}", multicast=False).wait_logged("node up")
            c.nodes[0].signal(signal.SIGSTOP)
            assert watch.next(0) is None
            client.post("after")
            assert watch.next(30).raw == "after"
            assert list(watch.state().cursors) == [url]
        assert client.send(io.BytesIO(b"x"), id="file").size == 1
    assert f"{url} [127.0.0.1] has failed" in caplog.text


@pytest.mark.usefixtures("patient_probes")
def test_a_name_is_looked_up_again_after_failures_and_outlives_its_dns_server(dns):
    with mock_node() as mock:
        client = Client(f"all.test:{mock.server_port}")
        dns["all.test"] = ["127.0.0.3", "127.0.0.4"]
        with pytest.raises(NodeUnreachable, match=r"127\.0\.0\.3.*127\.0\.0\.4"):
            client.show("/")
        dns["all.test"] = ["127.0.0.5", "127.0.0.1"]
        assert client.show("/") == {}
        del dns["all.test"]
        resolver = client.transport.health.resolver
        resolver.refresh(client.addresses[0])
        resolver.wait(client.addresses, 30)
        assert client.show("/") == {}


def test_neither_localhost_nor_an_unused_name_is_expanded(dns, monkeypatch):
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 3600)
    dns["spare.test"] = ["127.0.0.3", "127.0.0.4"]
    dns["localhost"] = ["127.0.0.3", "127.0.0.1"]
    with mock_node() as mock:
        client = Client(f"localhost:{mock.server_port}", "spare.test")
        with client.ask("GET", "/") as response:
            assert response.address == client.addresses[0]
    assert client.transport.health.candidates(client.addresses) == client.addresses


def test_a_lookup_gets_the_port_and_an_invalid_one_is_refused(dns, monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", Mock(wraps=socket.getaddrinfo))
    for address in Client("all.test:81", "https://all.test").addresses:
        Resolver().prepare(address)
    socket.getaddrinfo.assert_any_call("all.test", 81, type=socket.SOCK_STREAM)
    socket.getaddrinfo.assert_any_call("all.test", 443, type=socket.SOCK_STREAM)
    with pytest.raises(BadOption):
        Client("http://all.test:99999").show("/")


def test_an_address_that_the_name_has_lost_is_dropped(dns):
    resolver = Resolver()
    addresses = Client("all.test").addresses
    dns["all.test"] = ["127.0.0.3", "127.0.0.4", "127.0.0.5"]
    resolver.prepare(addresses[0])
    dns["all.test"] = ["127.0.0.3", "127.0.0.5"]
    resolver.refresh(addresses[0])
    resolver.wait(addresses, 60)
    assert [each.ip for each in resolver.expand(addresses)] == dns["all.test"]


def test_an_old_lookup_is_renewed_and_keeps_the_order(dns, monkeypatch):
    monkeypatch.setattr("dayfly.client.http.resolver.REFRESH_S", 0)
    resolver = Resolver()
    addresses = Client("all.test").addresses
    for ips in (["127.0.0.3", "127.0.0.4"], ["127.0.0.5", "127.0.0.4", "127.0.0.3"]):
        dns["all.test"] = ips
        resolver.renew()
        resolver.prepare(addresses[0])
    wait_until(lambda: len(resolver.expand(addresses)) == 3, "the new address is known")
    assert [each.ip for each in resolver.expand(addresses)] == ["127.0.0.3", "127.0.0.4", "127.0.0.5"]


@pytest.fixture
def moved(dns, monkeypatch):
    """Provide a client whose name has just lost the address of `former`. DNS waits for `may_answer`."""
    scene = SimpleNamespace(passed_s=0, may_answer=threading.Event())
    clock = SimpleNamespace(
        time_ns=lambda: time.time_ns() + int(scene.passed_s * 1e9),
        monotonic=lambda: time.monotonic() + scene.passed_s,
    )
    resolve = socket.getaddrinfo

    def getaddrinfo(host, *more, **options):
        if host == "all.test":
            scene.may_answer.wait()
        return resolve(host, *more, **options)

    monkeypatch.setattr("dayfly.client.http.resolver.time", clock)
    monkeypatch.setattr("dayfly.client.http.resolver._WAIT_S", 3600)
    dns["all.test"] = ["127.0.0.1", "127.0.0.3"]
    with mock_node() as scene.former:
        scene.client = Client(f"all.test:{scene.former.server_port}")
        scene.client.show("/")
        dns["all.test"] = ["127.0.0.4", "127.0.0.5"]
        monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
        yield scene
        scene.may_answer.set()


def test_no_thread_of_an_idle_client_uses_an_address_that_its_name_has_lost(moved):
    moved.passed_s = REFRESH_S
    threading.Timer(0.1, moved.may_answer.set).start()
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(moved.client.show, "/") for _ in range(4)]
    assert len(moved.former.requests) == 1
    assert all("127.0.0.4" in str(call.exception()) for call in calls)


def test_an_idle_client_looks_its_name_up_while_python_exits(moved, monkeypatch):
    moved.passed_s = REFRESH_S
    moved.may_answer.set()
    monkeypatch.setattr(threading.Thread, "start", Mock(side_effect=RuntimeError))
    nodes = moved.client.transport.health.order(moved.client.addresses)
    assert [each.ip for each in nodes] == ["127.0.0.4", "127.0.0.5"]


def test_an_idle_client_goes_on_if_dns_is_silent(moved, monkeypatch):
    monkeypatch.setattr("dayfly.client.http.resolver._WAIT_S", 0.01)
    moved.passed_s = REFRESH_S
    assert moved.client.show("/") == {}


def test_a_busy_client_does_not_wait_for_dns(moved):
    for _ in range(3):
        moved.passed_s += REFRESH_S / 3
        assert moved.client.show("/") == {}
    assert is_looking_up()


def test_a_name_that_is_unknown_at_the_start_is_expanded_at_once(dns, monkeypatch, caplog):
    """After a power cut, a service may start before its DNS server."""
    caplog.set_level("INFO", "dayfly.client")
    monkeypatch.setattr("dayfly.client.http.resolver._FRESH_S", -1)
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 3600)
    with mock_node() as mock:
        url = f"http://all.test:{mock.server_port}"
        client = Client(url)
        with pytest.raises(NodeUnreachable, match="unknown name"):
            client.show("/")
        wait_until(lambda: not is_looking_up(), "the lookup after the failure has ended")
        dns["all.test"] = ["127.0.0.1", "127.0.0.3"]
        client.show("/")
    assert f"{url} [127.0.0.1] is back" in caplog.messages


@pytest.mark.heavy
def test_a_running_watch_learns_the_new_addresses_of_its_name(dns, monkeypatch):
    monkeypatch.setattr("dayfly.client.watching.stream.KEEPALIVE_S", 1)
    monkeypatch.setattr("dayfly.client.http.resolver.REFRESH_S", 0)
    dns["all.test"] = ["127.0.0.1"]
    with lone_node("--http-host", "all.test") as node:
        client = Client(f"all.test:{node.port}")
        node.post("x")
        with client.watch(since="all") as watch:
            assert watch.next(30)
            wait_until(lambda: not is_looking_up(), "the lookups of the start have ended")
            dns["all.test"] = ["127.0.0.1", "127.0.0.3"]
            expand = client.transport.health.resolver.expand
            wait_until(lambda: watch.next(0) is None and len(expand(client.addresses)) == 2, "both are known")
