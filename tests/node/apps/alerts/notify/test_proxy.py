"""Which way a request to ntfy or a webhook takes. Names are resolved here, and never by the network."""

import socket
from urllib.parse import urlsplit

import pytest

from node.delivery import proxy
from tests.node.apps.alerts.notify.sending import receiver, send  # noqa: F401 - a fixture
from tests.processes import free_port

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def names(monkeypatch):
    """Only `nas.test` has an address for the choice of the way. To connect, `far.test` is on loopback too."""
    resolve = socket.getaddrinfo

    def getaddrinfo(host, port, *more, **options):
        if host in ("127.0.0.1", "nas.test") or (host == "far.test" and port):
            return resolve("127.0.0.1", port, *more, **options)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(proxy, "RESOLVE_S", 60.0)  # A lookup that is late counts as a public name.
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.mark.parametrize(
    ("url", "no_proxy", "is_direct"),
    [
        ("https://a.test/", "", False),
        ("https://1.1.1.1/", "b.test, 10.0.0.0/8", False),
        ("https://aa.test/", "a.test", False),
        ("http://a.test/", "", True),
        ("https://nas.test/", "", True),
        ("https://192.168.1.9/", "", True),
        ("https://100.64.0.9/", "", True),
        ("https://[::1]/", "", True),
        ("https://x.a.test/", "b.test, .A.test", True),
        ("https://a.test:81/", "a.test:81", True),
        ("https://1.1.1.1/", "1.1.0.0/16", True),
        ("https://a.test/", "*", True),
    ],
)
async def test_which_urls_go_direct(monkeypatch, url, no_proxy, is_direct):
    monkeypatch.setenv("HTTPS_PROXY", "proxy.test:3128")
    monkeypatch.setenv("NO_PROXY", no_proxy)
    found = await proxy.proxy_for(urlsplit(url))
    assert found == (None if is_direct else urlsplit("http://proxy.test:3128"))


async def test_a_request_goes_to_the_proxy_with_its_login(receiver, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", f"http://me:p%40ss@{receiver.host}")
    assert await send("ntfy+http://tk_abc@a.test/topic?in=1h") is None
    [(target, headers, _)] = receiver.requests
    assert target == "http://a.test/topic?in=1h"
    assert headers["host"] == "a.test"
    assert headers["proxy-authorization"] == "Basic bWU6cEBzcw=="


async def test_a_dead_proxy_is_not_bypassed(receiver, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", f"http://me:hidden@127.0.0.1:{free_port()}")
    failure = await send(f"http://far.test:{receiver.server_port}/hook")
    assert not receiver.requests
    assert "does not answer (through the proxy: " in failure.reason
    assert "hidden" not in failure.reason
    assert failure.unreachable
    assert failure.unconnected


async def test_a_proxy_that_refuses_is_not_bypassed(receiver, monkeypatch):
    for name in ("HTTP_PROXY", "HTTPS_PROXY"):
        monkeypatch.setenv(name, f"http://{receiver.host}")
    receiver.answer = (403, {}, b"")
    site = f"http://far.test:{receiver.server_port}"
    assert (await send(f"{site}/hook")).reason == f"{site} or the proxy answered 403 Forbidden"
    assert [target for target, _, _ in receiver.requests] == [f"{site}/hook"]

    failure = await send("https://a.test/")
    assert failure.reason == "https://a.test does not answer (through the proxy: it answered 501)"
    assert failure.unconnected


@pytest.mark.parametrize(
    ("name", "value"),
    [("ALL_PROXY", "socks5h://me:hidden@proxy.test"), ("HTTP_PROXY", "https://proxy.test")],
)
async def test_a_proxy_of_another_kind_is_not_bypassed(receiver, monkeypatch, name, value):
    monkeypatch.setenv(name, value)
    url = f"http://far.test:{receiver.server_port}/hook"
    failure = await send(url)
    assert not receiver.requests
    assert f"set {name} to http://HOST:PORT, or add the host to NO_PROXY" in failure.reason
    assert "hidden" not in failure.reason
    assert failure.unreachable
    assert failure.unconnected
    monkeypatch.setenv("NO_PROXY", "far.test")
    assert await send(url) is None
