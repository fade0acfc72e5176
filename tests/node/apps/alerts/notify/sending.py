"""Send one message to a destination, and receive it on a local server."""

import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trio

from node.apps.alerts.notify import destinations
from node.apps.alerts.notify.message import Message
from node.apps.alerts.notify.rule import Rule


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.append((self.path, self.headers, body))
        if self.path == "/hang":
            self.server.released.wait()
            return
        status, headers, body = self.server.answer
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests, server.answer, server.released = [], (200, {}, b"{}"), threading.Event()
        server.host = f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.released.set()
        server.shutdown()


def message(text="disk full", **fields):
    plain = {"title": "", "priority": 3, "tags": (), "click": "", "sequence": "alerts/nas", "record": None}
    return Message(**{"id": "alerts/1", "text": text, **plain, **fields})


async def send(url, sent=None, connect_s=20.0, **fields):
    def now():
        trio.current_time()  # like a node's clock, it fails in another thread
        return int(time.time() * 1000)

    rule, sent = Rule(name="phone", url=url, created=0, **fields), sent or message()
    return await destinations.send(rule, sent, cluster="home", ttl_ms=5_000, wall_ms=now, connect_s=connect_s)
