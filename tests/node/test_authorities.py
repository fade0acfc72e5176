"""Each kind of sender accepts the private authorities that curl accepts, and refuses what curl refuses."""

import socket
import ssl
import subprocess
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
import trio
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Sink

from dayfly import Client, NodeUnreachable
from node.apps.alerts.notify.destinations import over_http
from tests.api.nodes import lone_node
from tests.dayfly.bridges.mqtt_brokers import broker
from tests.dayfly.commands import COMMAND
from tests.foreign import need
from tests.node.apps.alerts.notify.sending import send
from tests.node.senders import HTTP_SENDERS, web_server
from tests.processes import free_port, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

# The options of the signer, the server's name, and OpenSSL's reason for a refusal.
CASES = {
    "a plain openssl req": ("", "IP:127.0.0.1", ""),
    "CA:TRUE that is not critical": ("-addext basicConstraints=CA:TRUE", "IP:127.0.0.1", ""),
    "an unknown authority": ("", "IP:127.0.0.1", "unable to get local issuer certificate"),
    "another host's name": ("", "DNS:other.test", "mismatch"),
    "a signer with CA:FALSE": ("-addext basicConstraints=CA:FALSE", "IP:127.0.0.1", "invalid CA certificate"),
}


class Case(NamedTuple):
    ca: Path
    certificate: Path
    key: Path
    refusal: str

    def tls(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.certificate, self.key)
        return context

    def check(self, reason):
        assert self.refusal in reason if self.refusal else reason == ""


@pytest.fixture(scope="module", params=CASES)
def case(request, tmp_path_factory):
    need("openssl")
    folder, (options, name, refusal) = tmp_path_factory.mktemp("authority"), CASES[request.param]
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for line in (
        f"{new} -subj /CN=office -keyout ca.key -out ca.pem {options}",
        f"{new} -subj /CN=stranger -keyout other.key -out other.pem",
        f"{new} -subj /CN=nas -keyout nas.key -out nas.pem -CA ca.pem -CAkey ca.key"
        f" -addext subjectAltName={name} -addext basicConstraints=CA:FALSE",
    ):
        subprocess.run(line.split(), cwd=folder, check=True, capture_output=True)
    trusted = "other.pem" if "unknown" in request.param else "ca.pem"
    return Case(folder / trusted, folder / "nas.pem", folder / "nas.key", refusal)


@pytest.fixture
def trusted(case, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(case.ca))
    over_http._tls.cache_clear()
    yield
    over_http._tls.cache_clear()


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


async def apprise(url):
    return str(await send(url.replace("https", "jsons")) or "")


async def curl(url):
    need("curl")
    done = await trio.run_process(["curl", "-sS", "-d", "x", url], capture_stderr=True, check=False)
    return done.stderr.decode().replace("no alternative certificate subject name matches", "mismatch")


@pytest.mark.usefixtures("trusted")
@pytest.mark.parametrize("sender", [curl, *HTTP_SENDERS, apprise])
async def test_over_https(case, sender):
    with web_server(case.tls()) as server:
        case.check(await sender(f"https://127.0.0.1:{server.server_port}"))
    assert bool(server.requests) != bool(case.refusal)


@pytest.mark.usefixtures("trusted")
async def test_apprise_with_an_https_proxy(case, monkeypatch):
    """This proxy knows no CONNECT, so its 501 shows that the handshake has worked."""
    with web_server(case.tls()) as proxy:
        monkeypatch.setenv("HTTPS_PROXY", f"https://127.0.0.1:{proxy.server_port}")
        assert (case.refusal or "501") in await apprise(f"https://127.0.0.1:{free_port()}")


@pytest.mark.usefixtures("trusted")
@pytest.mark.parametrize("mode", ["starttls", "ssl"])
def test_mail(case, mode):
    port = free_port()
    security = {"tls_context" if mode == "starttls" else "ssl_context": case.tls()}
    server = Controller(Sink(), "127.0.0.1", port, ready_timeout=60, server_hostname="home.test", **security)
    server.start()
    try:
        url = f"mailtos://127.0.0.1:{port}?mode={mode}&from=ann@home.test&to=bob@home.test"
        case.check(str(trio.run(send, url) or ""))
    finally:
        server.stop()


@pytest.mark.parametrize("by", ["ca", "SSL_CERT_FILE"])
def test_the_client(case, by, monkeypatch):
    if by == "SSL_CERT_FILE":
        monkeypatch.setenv(by, str(case.ca))
    with lone_node("--http-cert", str(case.certificate), "--http-key", str(case.key), tls=True) as node:
        client = Client(f"https://127.0.0.1:{node.port}", ca=case.ca if by == "ca" else None)
        if case.refusal:
            with pytest.raises(NodeUnreachable, match=case.refusal):
                client.post("text")
        else:
            assert client.post("text").id


def check_command(case, accepted, *words, **environment):
    """Check that a command prints the refusal, or else `accepted`."""
    with running(*COMMAND, *words, **environment) as program:
        said = program.log.read_text
        wait_until(lambda: accepted in said() or "certificate" in said(), "it has tried to connect")
        assert (case.refusal or accepted) in said()


def test_the_mqtt_bridge(case, node, tmp_path):
    port = free_port()
    with broker(
        tmp_path, port, f"certfile {case.certificate}", f"keyfile {case.key}", "allow_anonymous true"
    ):
        options = ("--topic", "a", "--in", "--node", node.url, "--broker-ca", case.ca)
        check_command(case, "carrying a", "bridge", f"mqtts://127.0.0.1:{port}", *options)


@pytest.mark.parametrize("kind", ["tls", "nats"])
def test_the_nats_bridge_also_if_only_the_server_asks_for_tls(case, node, kind):
    port, tls = free_port(), ("--tls", "--tlscert", case.certificate, "--tlskey", case.key)
    with running("nats-server", "-a", "127.0.0.1", "-p", port, *tls, port=port):
        words = ("bridge", f"{kind}://127.0.0.1:{port}", "--topic", "a", "--node", node.url)
        check_command(case, "JetStream is off", *words, SSL_CERT_FILE=str(case.ca))


def test_the_encoder(case, node):
    """The server only shakes hands, and reads the first bytes of AMQP."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        url = f"amqps://127.0.0.1:{listener.getsockname()[1]}"
        with running(*COMMAND, "encoder", url, "--node", node.url, "--broker-ca", case.ca) as program:
            shake_hands = partial(case.tls().wrap_socket, listener.accept()[0], server_side=True)
            if case.refusal:
                with pytest.raises((ssl.SSLError, ConnectionError)):
                    shake_hands()
                program.wait_for(case.refusal)
            else:
                with shake_hands() as connection:
                    assert connection.recv(4) == b"AMQP"
