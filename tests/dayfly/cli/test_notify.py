"""`dayfly notify` and doctor's findings on rules, with real nodes and a receiver on loopback."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.cli.test_tokens import key, run  # noqa: F401 - fixtures
from tests.processes import wait_until

# ruff: noqa: F811
pytestmark = pytest.mark.heavy

SECRET = "s3cr3t"


class Receiver(ThreadingHTTPServer):
    """Refuses paths that begin with `/broken`. Those with `/hangs` wait until `released` is set."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests, self.released = [], threading.Event()
        self.origin = f"http://127.0.0.1:{self.server_port}"

    def url(self, path):
        return f"{self.origin}/{path}/{SECRET}"

    def count(self, path, text):
        return sum(text in body for asked, body in self.requests if asked.startswith(f"/{path}/"))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.requests.append(
            (self.path, self.rfile.read(int(self.headers["content-length"])).decode())
        )
        if self.path.startswith("/hangs"):
            self.server.released.wait()
        self.send_response(503 if self.path.startswith("/broken") else 204)
        self.send_header("content-length", "0")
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


@pytest.fixture
def notify(run):
    def checked(*arguments):
        done = run("notify", *arguments)
        assert SECRET not in done.out + done.err
        done.err = " ".join(done.err.split())
        return done

    return checked


def test_a_refused_rule_is_not_stored(notify, key, receiver):
    good = receiver.url("good")
    with lone_node() as node:
        assert "no cluster key" in notify("add", "x", good).err
    with lone_node("--key-file", key) as node:
        wait_until(lambda: node.ask("GET", "/readyz").status == 200, "the node is ready")
        for reason, *arguments in (
            ("a rule's name", good, "x"),
            ("one NAME and one URL", "my", "phone", good),
            ("URL", "x", f"http:/{SECRET}"),
            ("nothing", "x", f"nothing://{SECRET}"),
            ("at least 10s", "x", good, "--every", "9s"),
            ("forwards no records", "x", good, "--every", "1m", "--prefix", "a/"),
            ("no priority", "x", good, "--min-priority", "loud"),
            ("whsec_", "x", good, "--secret", f"!{SECRET}", "--no-test"),
            ("503", "x", receiver.url("broken")),
            ("would loop", "x", f"ntfy+{node.url}/alerts", "--min-priority", "high"),
            ("would loop", "x", f"{node.url}/in", "--prefix", "in/"),
        ):
            refused = notify("add", *arguments)
            assert (refused.code in (1, 2), reason in refused.err) == (True, True), refused.err
        assert (notify("list").lines, receiver.count("good", "")) == ([], 0)
        assert [notify(verb, "x").code for verb in ("test", "remove")] == [1, 1]
        assert node.ask("PUT", "/v1/notify/x", json.dumps({"url": good})).status == 401
