"""One host name for all nodes: `init --http-host`, `join`, and a client that meets a silent address."""

import socket
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from cryptography import x509

from cluster.links.invitations import VERSION, Guest
from dayfly.running.members import Members
from node.http_client.connection import http_connection
from node.node import Node
from node.settings.config import load
from node.settings.folders import config_folder
from node.settings.self_signed import valid_hosts
from node.settings.sources import gather
from tests.dayfly.cli.init_home import files, home, run, settings  # noqa: F401 - a fixture


def certified():
    return valid_hosts(x509.load_pem_x509_certificate(Path(settings()["http_cert"]).read_bytes()))


@pytest.mark.usefixtures("home")
async def test_join_passes_on_the_shared_name_but_not_the_inviters_own(monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "nas")
    assert "alerts.example" in run("init", "--http-host", "Alerts.example.")[1]
    assert settings()["http_host"] == ["nas", "nas.local", "alerts.example"]
    assert "alerts.example" in certified()

    with (file := config_folder() / "dayfly.toml").open("a") as opened:
        opened.write('public_url = "https://proxy.example"\n')
    welcome = Members(Node(load(gather({}, {}, file))))._welcome("", Guest(VERSION, "pi")).welcome
    monkeypatch.setattr("dayfly.cli.access.join._fetch", lambda *_: (welcome, "127.0.0.1:1"))
    monkeypatch.setattr("dayfly.cli.access.join.parse_invitation", lambda _: SimpleNamespace(rekey=False))
    monkeypatch.setattr(socket, "gethostname", lambda: "pi")
    assert "alerts.example" in run("join", "LINE", "--force")[1]
    assert settings()["http_host"] == ["pi", "pi.local", "alerts.example"]
    assert certified() & {"alerts.example", "nas.local"} == {"alerts.example"}


@pytest.mark.parametrize("name", ["", "a.example:8080", "*.example", "a_b.example"])
def test_a_name_that_no_certificate_can_hold_is_refused(home, name):  # noqa: F811
    code, output = run("init", "--http-host", name)
    assert (code, files(home)) == (2, {})
    assert f"--http-host: {name!r}" in output


@pytest.mark.parametrize(
    ("needs_s", "tries"),
    [
        ([99, 0, 0], [(0, 2), (1, 2)]),
        ([5, 99], [(0, 2), (1, 2), (0, 28)]),
        ([5], [(0, 30)]),
    ],
    ids=["silent", "slow", "only"],
)
def test_an_address_gets_two_seconds_while_there_are_others(monkeypatch, needs_s, tries):
    tried = []

    class Slow(socket.socket):
        def connect(self, address):
            tried.append((address[1], self.gettimeout()))
            if needs_s[address[1]] > self.gettimeout():
                raise TimeoutError

    found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", at)) for at in range(len(needs_s))]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    monkeypatch.setattr(socket, "socket", Slow)
    connection = http_connection(urlsplit("http://alerts.example"), 30)
    connection.connect()
    assert (tried, connection.sock.gettimeout()) == (tries, 30)
    connection.close()
