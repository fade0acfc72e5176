"""Mocks of the chats and push services, which enforce the limits that those document.

Apprise has their host names built in. So the mock is also a proxy that ends each tunnel itself, and no such
name is ever resolved.
"""

import html
import json
import re
import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

TOKEN = "AAHdqTcvCH1vGWJxfSeofSAs0K5PALDsaw"
URLS = {
    "telegram": f"tgram://123456789:{TOKEN}/111",
    "slack": f"slack://T0JJ3T3L2/B0BRTD4JD/{TOKEN}",
    "discord": f"discord://417429632418316298/{TOKEN}",
    "pushover": f"pover://uQiRzpo4DXghDmr9QzzfQu27cmVRsG@{TOKEN}",
    "gotify": f"gotifys://gotify.test/{TOKEN}",
}

COLOURS = {"#A32037": "red", "#3AA337": "green", "#3AA3E3": "blue", "#CACF29": "yellow"}


class Refused(Exception):
    """Has the status, the body and perhaps the headers of a refusal."""


def require(condition, body):
    if not condition:
        raise Refused(400, body)


def telegram(body):
    sent = json.loads(body)
    if sent["chat_id"] == 222:
        raise Refused(403, {"ok": False, "description": "Forbidden: bot was blocked by the user"})
    require(sent["chat_id"] in (111, 333), {"ok": False, "description": "Bad Request: chat not found"})
    marked = re.sub("</?b>", "", sent["text"])
    require("<" not in marked, {"ok": False, "description": "Bad Request: can't parse entities"})
    text = html.unescape(marked).replace("\xa0", " ")
    require(len(text) <= 4_096, {"ok": False, "description": "Bad Request: message is too long"})
    return {"text": text, "chat": sent["chat_id"]}


def slack(body):
    (sent,) = json.loads(body)["attachments"]
    require(len(sent["text"]) <= 40_000, "msg_too_long")
    require("<" not in sent["text"], "a link or a mention")
    return {"title": sent["title"], "text": html.unescape(sent["text"]), "level": COLOURS[sent["color"]]}


def slack_bot(_):
    raise Refused(200, {"ok": False, "error": "channel_not_found"})


def discord(body):
    sent = json.loads(body)
    require("content" not in sent, {"message": "a mention"})
    (embed,) = sent["embeds"]
    fits = len(embed["title"]) <= 256 and len(embed["description"]) <= 4_096
    require(fits, {"message": "Invalid Form Body", "code": 50035})

    def drawn(markdown):
        """Like Discord, take a link as it is, and drop the signs of Markdown that have no backslash."""
        return re.sub(r"(https://\S+)|\\(\W|_)|[*_~`|]", lambda found: found[1] or found[2] or "", markdown)

    colour = COLOURS[f"#{embed['color']:06X}"]
    return {"title": drawn(embed["title"]), "text": drawn(embed["description"]), "level": colour}


def pushover(body):
    sent = dict(parse_qsl(body.decode()))
    require(len(sent["message"]) <= 1_024, {"errors": ["message cannot be longer than 1024 characters"]})
    require(len(sent["title"]) <= 250, {"errors": ["title is too long"]})
    require(sent["priority"] != "2" or "retry" in sent, {"errors": ["retry is required"]})
    require("html" not in sent, {"errors": ["markup"]})
    return {"title": sent["title"], "text": sent["message"], "level": int(sent["priority"])}


def gotify(body):
    sent = json.loads(body)
    require("extras" not in sent, {"errorDescription": "markup"})
    return {"title": sent["title"], "text": sent["message"], "level": sent["priority"]}


def opsgenie(body):
    return {"text": json.loads(body)["description"]}


_SERVICES = {
    "api.telegram.org": telegram,
    "hooks.slack.com": slack,
    "slack.com": slack_bot,
    "discord.com": discord,
    "api.pushover.net": pushover,
    "gotify.test": gotify,
    "api.opsgenie.com": opsgenie,
}
HOSTS = tuple(_SERVICES)


class _Handler(BaseHTTPRequestHandler):
    def do_CONNECT(self):
        self.send_response(200)
        self.end_headers()
        with self.server.tls.wrap_socket(self.connection, server_side=True) as tunnel:
            _Handler(tunnel, self.client_address, self.server)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.requests += 1
        try:
            if self.server.requests in self.server.faults:
                raise Refused(*self.server.faults[self.server.requests])
            if self.server.refusal:
                raise Refused(*self.server.refusal)
            self.server.shown.append(_SERVICES[self.headers["host"]](body))
            self._answer(200, {"requestId": "1"} if self.path == "/v2/alerts" else "ok")
        except Refused as refused:
            self._answer(*refused.args)

    def _answer(self, status, body, headers=()):
        data = (body if isinstance(body, str) else json.dumps(body)).encode()
        self.send_response(status)
        for name, value in (*headers, ("content-length", str(len(data)))):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_):
        pass


@contextmanager
def mock_services(certificate, key):
    """Yield the server. `shown` has what its users would see, and `environment` leads Apprise to it."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.tls.load_cert_chain(certificate, key)
        server.shown, server.requests, server.refusal = [], 0, None
        server.faults = {}  # refusals of single requests, by their number from 1
        server.environment = {
            "https_proxy": f"http://127.0.0.1:{server.server_port}",
            "no_proxy": "127.0.0.1",
            "SSL_CERT_FILE": str(certificate),
        }
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()
