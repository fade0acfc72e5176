"""Poll requests that wake iPhones. Every upstream here is on loopback."""

import json
import socket
import subprocess
from hashlib import sha256

import pytest

from api.apps.channel import REQUESTS_PER_TOPIC_MAX
from tests.api.nodes import lone_node
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.processes import cluster, free_port, wait_until
from tests.programs import hook, running

pytestmark = pytest.mark.heavy

PHONE = "https://phone.example"


def counts(node):
    return node.get("/v1/node")["clients"]["upstream"]


def dayfly(*arguments):
    done = subprocess.run([*COMMAND, *arguments], env=ENVIRONMENT, capture_output=True, text=True, timeout=60)
    return " ".join((done.stdout + done.stderr).split())


def test_a_real_ntfy_gets_one_poll_request_for_each_message():
    port = free_port()
    url, topic = f"http://127.0.0.1:{port}", sha256(f"{PHONE}/alerts".encode()).hexdigest()
    with (
        running("ntfy", "serve", "--listen-http", f"127.0.0.1:{port}", port=port),
        running("curl", "-sN", f"{url}/{topic}/json") as apple,
        cluster("--ntfy-upstream", url) as nodes,
    ):
        apple.wait_for('"open"')
        a = nodes.add("--public-url", PHONE, multicast=False).wait_ready()
        b = nodes.add("--ntfy-phone-url", PHONE, "--join", a.get("/v1/node")["peer"], multicast=False)
        b.wait_ready()
        a.ask("POST", "/alerts/disk", "secret", title="secret")
        a.ask("DELETE", "/alerts/disk")
        a.ask("POST", "/alerts?up=1", b"\x81\xff")
        for id in ("no-topic", "status/1", "a/b/c"):
            a.post("secret", id)
        a.ask("DELETE", "/v1/records/alerts/gone")
        b.ask("PUT", "/alerts?filename=secret.png&message=secret", b"\x89PNG\0")
        b.post("secret", "alerts/by-another-route")
        wait_until(lambda: bool(a.get("/v1/records?prefix=alerts/by")["records"]), "it spread")
        wait_until(lambda: not (counts(a)["waiting"] or counts(b)["waiting"]), "all are sent")
        assert [(counts(node)["sent"], counts(node)["error"]) for node in (a, b)] == [(1, ""), (2, "")]
        wait_until(lambda: apple.log.read_text().count("poll_request") == 3, "all arrived")
        assert "secret" not in apple.log.read_text()
        for line in apple.log.read_text().splitlines()[1:]:
            polled = a.get(f"/alerts/json?poll=1&id={json.loads(line)['poll_id']}")  # as the phone does
            assert polled["message"] == "secret"


def test_a_failure_is_repeated_and_shown(tmp_path):
    token = tmp_path / "token"
    token.touch(0o600)
    token.write_text("tk_hidden\n")
    with hook(503, *[401] * 1000) as (url, requests):
        options = ("--ntfy-upstream", url.rpartition("/")[0], "--ntfy-upstream-token", f"file:{token}")
        with lone_node("--public-url", PHONE, *options) as node:
            id = node.ask("POST", "/alerts", "secret").json()["id"]
            wait_until(lambda: len(requests) >= 3, "it was repeated twice")
            sent = [(head["x-poll-id"], head["authorization"], body) for head, body in requests[:3]]
            assert sent == [(id, "Bearer tk_hidden", b"")] * 3
            assert "wakes no iPhones: it answered 401" in dayfly("doctor", "--node", node.url)
            node.wait_logged("cannot wake iPhones")
            assert "tk_hidden" not in node.log.read_text() + str(node.get("/v1/node"))
            node.ask("POST", "/alerts", "secret")
            wait_until(lambda: counts(node)["failed"] == 1, "the newer request has replaced it")
            assert b'dayfly_upstream_requests_total{result="failed"} 1' in node.ask("GET", "/metrics").body


def test_any_web_server_can_answer_200():
    with (
        hook() as (url, _),
        lone_node("--public-url", PHONE, "--ntfy-upstream", url.rpartition("/")[0]) as node,
    ):
        node.ask("POST", "/alerts", "secret")
        wait_until(lambda: "not as an ntfy server" in counts(node)["error"], "it saw through the 200")


def test_a_silent_upstream_holds_up_no_post_and_the_queue_is_bounded():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with lone_node("--public-url", PHONE, "--ntfy-upstream", url) as node:
            node.post_batch(["x"] * 500, "flood/")
            assert node.ask("POST", "/alerts", "x").status == 200
            seen = counts(node)
            assert (seen["sent"], seen["failed"], seen["waiting"] + seen["dropped"]) == (0, 0, 501)
            assert seen["waiting"] <= REQUESTS_PER_TOPIC_MAX + 2
            node.signal(15)
            assert node.process.wait(30) == 0
            assert "before it has sent all poll requests" in node.log.read_text()


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--ntfy-upstream http://127.0.0.1:1", "also set --public-url"),
        ("--ntfy-upstream http://127.0.0.1:1 --public-url http://127.0.0.1:1", "your own server"),
        ("--ntfy-upstream-token x", "also set --ntfy-upstream"),
    ],
)
def test_the_start_is_refused(options, said):
    assert said in dayfly("up", "--http", "127.0.0.1:0", "--multicast", "off", *options.split())
