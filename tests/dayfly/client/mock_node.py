"""A server that passes every probe, and gives one answer to all other requests."""

import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from api.http.tls import server_context
from tests import processes


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        mock = self.server
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        answer = b"{}"
        if self.path == "/readyz":
            mock.probes += 1
            time.sleep(mock.probe_s)
            self.send_response(200)
        else:
            mock.requests.append((self.path, self.client_address[1]))
            mock.prefer = self.headers.get("prefer", "")
            mock.may_answer.wait()
            answer = mock.answer(body)
            self.send_response(mock.status)
        for name, value in {**mock.headers, "content-length": len(answer)}.items():
            self.send_header(name, value)
        with suppress(OSError):
            self.end_headers()
            self.wfile.write(answer)

    do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, *_):
        pass


class MockNode(ThreadingHTTPServer):
    """`requests` has the path and the client's port of each. They wait while `may_answer` is clear."""

    request_queue_size = 128

    def __init__(self, status, headers):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        if processes.https_files is not None:
            self.url = f"https://127.0.0.1:{self.server_port}"
            context = server_context(*processes.https_files)
            self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.status = status
        self.headers = headers
        self.answer = lambda body: b"{}"
        self.requests = []
        self.prefer = ""  # of the latest request
        self.probes = 0
        self.probe_s = 0
        self.may_answer = threading.Event()
        self.may_answer.set()


@contextmanager
def mock_node(status=200, headers=None):
    with MockNode(status, headers or {}) as mock:
        threading.Thread(target=mock.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield mock
        finally:
            mock.may_answer.set()
            mock.shutdown()
