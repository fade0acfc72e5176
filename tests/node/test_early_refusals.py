"""A server refuses a request before it has read the body, and closes. The sender still gets that answer."""

import socket
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import urlsplit

import pytest

from api.http.tls import server_context
from dayfly.client import Client, NodeRefused
from node.apps.files.targets import web
from node.delivery.endpoint import Endpoint
from node.delivery.proxy import Route
from tests import processes
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.files import MIB

# More than the kernel's buffers hold, and than a node drains.
BODY_BYTES = 60 * MIB


class Refusing(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(413)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@contextmanager
def refusing(scheme):
    """Yield the URL of a server that answers 413 to the head of one request."""
    with HTTPServer(("127.0.0.1", 0), Refusing) as server:
        if scheme == "https":
            server.socket = server_context(*processes.https_files).wrap_socket(
                server.socket, server_side=True
            )
        # Otherwise closing with unread data could discard the answer before it is sent.
        server.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=server.handle_request, daemon=True).start()
        yield f"{scheme}://127.0.0.1:{server.server_port}"


@pytest.mark.also_https(quick=True)
async def test_a_webhook_or_destination_gets_the_refusal(scheme):
    with refusing(scheme) as url:
        assert (await Endpoint(url).post(bytes(BODY_BYTES), {})).status == 413


@pytest.mark.also_https(quick=True)
def test_the_client_gets_the_refusal(scheme):
    with (
        refusing(scheme) as url,
        pytest.raises(NodeRefused) as refused,
        Client(url).ask("POST", "/", bytes(BODY_BYTES)),
    ):
        pass
    assert refused.value.status == 413


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_target_gets_the_refusal(scheme):
    with refusing(scheme) as url, pytest.raises(NodeRefused) as refused:
        web._ask(Route(urlsplit(url)), 30, "POST", "/", [bytes(BODY_BYTES)], {})
    assert refused.value.status == 413


@pytest.mark.heavy
@pytest.mark.also_https
def test_send_names_the_reason_of_a_node(tmp_path):
    """A token that may only post cannot ask beforehand whether the file fits."""
    with (tmp_path / "large").open("wb") as file:
        file.truncate(BODY_BYTES)
    key = str(tmp_path / "cluster.key")
    dayfly("keygen", "-o", key)
    options = ("--data-dir", str(tmp_path / "data"), "--private", "--key-file", key, "--files-max", "50MiB")
    with lone_node(*options) as node:
        trust = {"DAYFLY_CA": str(node.ca)} if node.ca else {}
        token = dayfly(
            "token", "add", "backup", "--post", "backups/", "--node", node.url, **trust
        ).out.strip()
        done = dayfly("send", str(tmp_path / "large"), "--node", node.url, "--token", token, **trust)
    assert (done.code, "no-room" in done.err) == (1, True), done.err
