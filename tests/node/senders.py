"""Let each kind of HTTP sender send one thing to a URL. Each returns why that failed, or ""."""

import io
import ssl
import threading
import time
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import trio

from api.apps.ntfy.upstream import Upstream
from dayfly.bridges.webhook import Webhook
from node.apps.files.targets.outgoing import OutgoingFile
from node.apps.files.targets.web import send_to_server
from node.delivery.failure import Failure
from node.schema.records import ReceivedRecord
from tests.api.live import make_node, post
from tests.node.apps.alerts.notify.sending import send
from validator.manifest import Manifest


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.server.requests.append((self.path, self.headers))
        self.send_response(self.server.status)
        self.send_header("location", "/upload/1")
        self.send_header("upload-offset", "4")
        self.end_headers()
        self.wfile.write(b'{"event":"poll_request"}')

    do_PATCH = do_POST

    def log_message(self, *_):
        pass


@contextmanager
def web_server(tls: ssl.SSLContext | None = None):
    """Run a server that satisfies all these senders. `requests` has the path and the headers of each."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.requests, server.status = [], 200
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()


async def webhook_destination(url):
    return str(await send(f"{url}/hook") or "")


async def ntfy_destination(url):
    return str(await send(f"ntfy+{url}/topic") or "")


async def form_target(url):
    manifest = Manifest("a.txt", 4, "text/plain", "0" * 64)
    outgoing = OutgoingFile("a.txt", manifest, io.BytesIO(b"text"), lambda: None)
    try:
        await trio.to_thread.run_sync(partial(send_to_server, urlsplit(f"{url}/upload"), outgoing))
    except Failure as failure:
        return failure.reason
    return ""


async def tus_target(url):
    return await form_target(f"tus+{url}")


async def watch_post(url):
    now_ms = int(time.time() * 1000)
    record = ReceivedRecord("a/1", "text", "", now_ms, now_ms + 60_000, "00", 4)
    return str(await Webhook(f"{url}/hook", "", lambda: now_ms, plain=False).send(record) or "")


async def upstream(url):
    node = make_node(ntfy_upstream=url, public_url="https://phone.example")
    channel = Upstream(node, lambda path: True)
    counts = channel.statistics
    post(node, "text", "alerts/1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(channel.run, trio.Event())
        while not (counts.sent or counts.error):  # noqa: ASYNC110 (the counters have no event)
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    return counts.error


HTTP_SENDERS = (webhook_destination, ntfy_destination, form_target, tus_target, watch_post, upstream)
