"""A node sends a file to tus servers that answer as proxies and split deployments do."""

import threading
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

from tests.api.nodes import lone_node
from tests.files import put
from tests.processes import wait_until

DATA = b"0123456789"


@contextmanager
def tus_server(*statuses, location="/files/1"):
    """Answer the first PATCHes with `statuses`, and keep half of each. Yield the URL and the bytes."""
    failures, kept = list(statuses), bytearray()

    class Handler(BaseHTTPRequestHandler):
        def answer(self, status):
            self.send_response(status)
            self.send_header("Location", location)
            self.send_header("Upload-Offset", str(len(kept)))
            self.end_headers()

        def do_POST(self):
            self.answer(201)

        def do_HEAD(self):
            self.answer(200)

        def do_PATCH(self):
            data = self.rfile.read(int(self.headers["Content-Length"]))
            status = failures.pop(0) if failures else 204
            kept.extend({204: data, 404: b""}.get(status, data[: len(data) // 2]))
            self.answer(status)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"tus+http://127.0.0.1:{server.server_port}/files", kept
        finally:
            server.shutdown()


def test_a_tus_target_goes_on_after_an_error_and_names_another_host():
    with ExitStack() as stack:
        other, other_kept = stack.enter_context(tus_server())
        elsewhere = other.removeprefix("tus+") + "/1"
        servers = [
            tus_server(502),
            tus_server(409, 500),
            tus_server(504),
            tus_server(location=elsewhere),  # behind a proxy, the host is often wrong
            tus_server(*[403] * 20),  # The node tries again, so a refusal must last.
            tus_server(*[404] * 20, location=elsewhere),
        ]
        urls, kept = zip(*map(stack.enter_context, servers), strict=True)
        node = stack.enter_context(lone_node(*(f"--target={url}" for url in urls)))
        put(node, "f", DATA)
        wait_until(lambda: all(t["status"] for t in node.get("/v1/files/f?spread")["targets"]), "f is sent")
        results = node.get("/v1/files/f?spread")["targets"]
    assert [result["status"] for result in results] == [200, 200, 200, 200, 403, 404]
    assert (kept[:4], other_kept) == ((DATA,) * 4, b"")
    assert ["names another host or port" in result["message"] for result in results[4:]] == [False, True]
