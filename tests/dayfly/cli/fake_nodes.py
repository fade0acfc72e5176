"""Servers that answer a command in place of a node."""

import http.server
import json
import threading
from contextlib import contextmanager

import msgspec
from click.testing import CliRunner

from api.routes.status import PeersView
from cluster.status import PeerView
from dayfly.cli.main import cli
from tests.dayfly.commands import answering


def shown_peer(**fields):
    """Return an entry of `/v1/peers`, by default for a linked node."""
    return msgspec.to_builtins(PeerView("", "birch", "10.0.0.2:7", "", "up", offset_ms=0)) | fields


def shown_peers(peers, **fields):
    """Return the body of `/v1/peers`."""
    return msgspec.to_builtins(PeersView("open", peers, [], {}, False, {}, [], [])) | fields


def run(command, answer, *arguments):
    body = json.dumps(answer).encode()
    head = f"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    with answering(head.encode() + body) as url:
        return CliRunner().invoke(cli, [command.name, *arguments, "--node", url], env={"COLUMNS": "80"})


@contextmanager
def impostor(answer):
    """Yield the URL of a server that answers `answer(path)`, and the requests that it gets."""
    seen = []

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            seen.append(f"{self.requestline}\n{self.headers}")
            body = answer(self.path)
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))

        def do_POST(self):
            self.do_GET()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", seen
        server.shutdown()
