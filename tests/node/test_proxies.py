"""All HTTP senders take the same way out. Names are resolved here, and never by the network."""

import socket
import socketserver
import ssl
import threading
from contextlib import contextmanager, suppress

import pytest

from node.apps.alerts.notify.destinations import over_http
from node.apps.files.targets import web
from node.delivery import proxy
from tests.certificates import make_certificate
from tests.node.senders import HTTP_SENDERS, form_target, tus_target, upstream, watch_post, web_server
from tests.processes import free_port

each_sender = pytest.mark.parametrize("sender", HTTP_SENDERS)


@pytest.fixture(autouse=True)
def names(monkeypatch):
    """`far.test` counts as public, because it has no address for the choice of the way. It is on loopback."""
    resolve = socket.getaddrinfo

    def getaddrinfo(host, port, *more, **options):
        if host == "127.0.0.1" or (host == "far.test" and port):
            return resolve("127.0.0.1", port, *more, **options)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(proxy, "RESOLVE_S", 60.0)
    monkeypatch.setattr(web, "_PAUSES_S", ())
    over_http._tls.cache_clear()
    yield
    over_http._tls.cache_clear()


def copy(source, sink):
    with suppress(OSError):
        while data := source.recv(65_536):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)


@contextmanager
def tunnelling_proxy(port):
    """Lead each CONNECT to a port on loopback. Provide the proxy's address, and the heads of the requests."""
    heads = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            heads.append(b"".join(iter(self.rfile.readline, b"\r\n")).decode())
            with socket.create_connection(("127.0.0.1", port)) as far:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                back = threading.Thread(target=copy, args=(far, self.request))
                back.start()
                copy(self.request, far)
                back.join()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}", heads
        finally:
            server.shutdown()


@each_sender
async def test_http_goes_to_the_proxy_with_its_login(sender, monkeypatch):
    with web_server() as server:
        monkeypatch.setenv("HTTP_PROXY", f"http://me:p%40ss@127.0.0.1:{server.server_port}")
        assert await sender("http://a.test:81") == ""
    assert server.requests
    for path, headers in server.requests:
        assert path.startswith("http://a.test:81/")
        assert (headers["host"], headers["proxy-authorization"]) == ("a.test:81", "Basic bWU6cEBzcw==")


@each_sender
async def test_https_takes_a_tunnel_that_keeps_the_login_from_the_receiver(sender, monkeypatch, tmp_path):
    certificate, key = make_certificate(tmp_path, hosts=("a.test",))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    with web_server(tls) as server, tunnelling_proxy(server.server_port) as (address, heads):
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:p%40ss@{address}")
        assert await sender("https://a.test") == ""
        assert "certificate" in await sender("https://b.test")
    assert heads[0].startswith("CONNECT a.test:443 ")
    assert "Basic bWU6cEBzcw==" in heads[0]
    assert {(path[0], headers["proxy-authorization"]) for path, headers in server.requests} == {("/", None)}


@each_sender
async def test_a_failing_proxy_is_named_and_only_private_and_excepted_hosts_bypass_it(sender, monkeypatch):
    with web_server() as server, web_server() as refusing:
        url, refusing.status = f"http://far.test:{server.server_port}", 407
        monkeypatch.setenv("HTTP_PROXY", f"http://127.0.0.1:{refusing.server_port}")
        assert "or the proxy answered 407" in await sender(url)
        monkeypatch.setenv("HTTP_PROXY", f"http://me:hidden@127.0.0.1:{free_port()}")
        reason = await sender(url)
        assert "through the proxy" in reason
        assert "hidden" not in reason
        assert not server.requests

        assert await sender(f"http://127.0.0.1:{server.server_port}") == ""
        monkeypatch.setenv("NO_PROXY", "far.test")
        assert await sender(url) == ""


@pytest.mark.parametrize("sender", [form_target, tus_target, watch_post, upstream])
@pytest.mark.parametrize("kind", ["socks5h", "https"])
async def test_all_but_destinations_go_around_a_proxy_of_another_kind(sender, kind, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", f"{kind}://127.0.0.1:{free_port()}")
    with web_server() as server:
        assert await sender(f"http://far.test:{server.server_port}") == ""
