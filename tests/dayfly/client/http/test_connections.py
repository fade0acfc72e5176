"""The connections that a client keeps, with threads, forks and a node that closes them."""

import os
import pickle
import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from dayfly.client import Client, NodeUnreachable
from dayfly.client.http.patient_socket import PatientSocket
from dayfly.client.http.pool import CONNECTIONS_MAX
from dayfly.client.http.trust import shared_context
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.client.mock_node import mock_node
from tests.processes import ROOT, wait_until
from tests.relay import relay_to

WELL = {"dayfly-health": "ok"}


@pytest.fixture
def node(shared_node):
    return shared_node()


def connections(mock):
    """Return the number of each request's connection, in the order of their opening."""
    ports = [port for _, port in mock.requests]
    return [list(dict.fromkeys(ports)).index(port) for port in ports]


@pytest.mark.also_https
def test_only_requests_that_may_be_repeated_share_a_connection():
    with mock_node(200, WELL) as mock:
        mock.answer = lambda body: b'{"name":"a","retracted":0,"cancelled":false}'
        with Client(mock.url) as client:
            client.show("/v1/node")
            client.retract_series("a")
            client.show("/v1/node")
            with client.ask("GET", "/unread"):
                pass
            client.show("/v1/node")
        client.show("/v1/node")
        pickle.loads(pickle.dumps(client)).show("/v1/node")  # noqa: S301 - our own bytes
    assert connections(mock) == [0, 1, 0, 0, 2, 3, 4]


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_fork_has_its_own_connection_and_nobody_has_to_close():
    program = """if True:
        import os, sys
        from dayfly.client import Client
        client = Client(sys.argv[1])
        client.show("/before")
        if os.fork():
            os.wait()
        client.show("/after")
    """
    with mock_node(200, WELL) as mock:
        line = [sys.executable, "-W", "error", "-c", program, mock.url]
        done = subprocess.run(line, cwd=ROOT, capture_output=True, check=True)
    assert (connections(mock), done.stderr) == ([0, 1, 0], b"")


def test_long_waits_hold_back_no_request(monkeypatch):
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 3600)
    paths = ["/v1/records?wait=60s"] * CONNECTIONS_MAX + ["/v1/node"] * CONNECTIONS_MAX
    with ThreadPoolExecutor(len(paths)) as threads, mock_node(200, WELL) as mock:
        mock.may_answer.clear()
        answers = threads.map(Client(mock.url).show, paths)
        wait_until(lambda: len(mock.requests) == len(paths), "all requests have arrived")
        mock.may_answer.set()
        assert list(answers) == [{}] * len(paths)


@pytest.mark.heavy
@pytest.mark.parametrize("since", ["now", "all"])
def test_watches_queue_while_their_node_stalls(monkeypatch, since):
    """Otherwise a hundred of them pile up at a busy node, which resets those beyond its limit."""
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 0.01)
    with mock_node() as mock, ExitStack() as stack:
        mock.may_answer.clear()
        client = Client(mock.url)
        for _ in range(CONNECTIONS_MAX + 1):
            watch = stack.enter_context(client.watch(since=since))
            watch.next(0)
        wait_until(lambda: len(mock.requests) >= CONNECTIONS_MAX, "the first requests have arrived")
        assert watch.next(0.1) is None
        assert len(mock.requests) == CONNECTIONS_MAX


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_hundred_threads_share_a_client(node):
    with Client(node.url) as client, ThreadPoolExecutor(100) as threads:
        ids = set(threads.map(lambda number: client.post(str(number), prefix="threads/").id, range(1000)))
        assert {record.id for record in client.list(prefix="threads/")} == ids
    assert len(ids) == 1000


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_hundred_clients_take_turns_on_one_address(node):
    """In the second round, the node has closed each kept connection to make room."""
    clients = [Client(node.url) for _ in range(100)]
    ids = [client.post("x", prefix="turns/").id for client in clients * 2]
    assert [record.id for record in clients[0].list(prefix="turns/")] == ids


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_post_whose_kept_connection_breaks_is_stored_once(node, is_stored):
    with relay_to(node.port) as relay, Client(relay.url) as client:
        client.post("x", prefix=f"{is_stored}/")
        relay.cut_at(2 * relay.passed - 20 if is_stored else relay.passed)
        client.post("y", prefix=f"{is_stored}/")
        assert relay.cuts == 1
        assert [record.raw for record in client.list(prefix=f"{is_stored}/")] == ["x", "y"]


@pytest.mark.heavy
def test_certificates_are_loaded_once_until_their_file_changes(tmp_path):
    certificate, key = make_certificate(tmp_path)
    ca = tmp_path / "trusted.pem"
    ca.write_bytes(certificate.read_bytes())
    with lone_node("--http-cert", str(certificate), "--http-key", str(key), tls=True) as node:
        client = Client(f"https://127.0.0.1:{node.port}", ca=ca)
        assert client.get(client.post("x" * 500_000).id).size == 500_000
        assert shared_context(ca) is shared_context(ca)
        ca.write_bytes(make_certificate(tmp_path, "other")[0].read_bytes())
        with pytest.raises(NodeUnreachable, match="not trusted"):
            client.post("x")


def test_a_post_that_only_waits_is_no_put():
    """The fast path of a node takes no PUT."""
    with mock_node() as mock, Client(mock.url) as client:
        for query in ({"wait": 2, "timeout": "2000ms"}, {"wait": 2, "ttl": "1h"}):
            with client.ask_post("text", query, id="a"):
                pass
    paths = [path for path, _ in mock.requests]
    assert paths == ["/v1/records?wait=2&timeout=2000ms", "/v1/records/a?wait=2&ttl=1h"]


@pytest.mark.parametrize("junk", [b"", b"no TLS record"])
def test_one_read_takes_all_tls_records_that_have_arrived(tmp_path, junk):
    certificate, key = make_certificate(tmp_path)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificate, key)
    near, far = socket.socketpair()
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        accepted = pool.submit(server.wrap_socket, far, server_side=True)
        client = ssl.create_default_context(cafile=certificate)
        sock = PatientSocket(stack.enter_context(client.wrap_socket(near, server_hostname="localhost")))
        sock.set_patience(60)
        far = stack.enter_context(accepted.result())
        reader = stack.enter_context(sock.makefile("rb"))
        data = os.urandom(40_000)
        far.sendall(data)
        os.write(far.fileno(), junk)
        assert reader.read1(65_536) == data
        if junk:
            with pytest.raises(ssl.SSLError):
                reader.read1(65_536)
        else:
            pool.submit(far.sendall, b"more")
            assert reader.read1(65_536) == b"more"


def test_a_node_is_not_silent_while_it_takes_the_request(monkeypatch):
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 0.01)
    reports = []

    def on_silence(is_sending):
        reports.append(is_sending)
        if len(reports) == 2:
            far.recv(1000)
        if len(reports) == 4:
            far.send(b"!")

    near, far = socket.socketpair()
    with near, far:
        sock = PatientSocket(near)
        sock.set_patience(60, on_silence)
        for _ in range(2):
            sock.sendall(bytes(1000))
        with sock.makefile("rb") as response:
            assert response.read(1) == b"!"
    assert reports == [False, False, True, False]
