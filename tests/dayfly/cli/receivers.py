"""A local server that receives notifications."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

SECRET = "s3cr3t"


class Receiver(ThreadingHTTPServer):
    """Refuses paths that begin with `/broken`. Those with `/hangs` wait until `released` is set.

    Under `/ntfy`, it answers as ntfy does.
    """

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests, self.released = [], threading.Event()
        self.deleted = []
        self.banned = ()  # a body with one of these words gets 413, and is not listed
        self.origin = f"http://127.0.0.1:{self.server_port}"

    def url(self, path):
        return f"{self.origin}/{path}/{SECRET}"

    def count(self, path, text):
        return sum(text in body for asked, body in self.requests if asked.startswith(f"/{path}/"))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        if any(word in body for word in self.server.banned):
            self.send_error(413)
            return
        self.server.requests.append((self.path, body))
        if self.path.startswith("/hangs"):
            self.server.released.wait()
        answer = b'{"id":"a","event":"message"}' if self.path.startswith("/ntfy") else b""
        self.send_response(503 if self.path.startswith("/broken") else 200)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def do_DELETE(self):
        self.server.deleted.append(self.path)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def receiver():
    with Receiver() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.released.set()
        server.shutdown()
