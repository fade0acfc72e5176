"""A node with passwords and tokens: every route, the fast path, and the client commands."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.commands import dayfly
from tests.processes import NodeProcess
from validator import sign

PEN, EYE = "pen-7c1f", "eye-93ab"


def bearer(token: str) -> str:
    """Return the Authorization header for a token."""
    return f"Bearer {token}"


ANN = f"Basic {base64.b64encode(b'ann:' + PEN.encode()).decode()}"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start one node that refuses every request without credentials."""
    secret = tmp_path_factory.mktemp("secrets") / "pen"
    secret.write_text(f"{PEN}\n")
    secret.chmod(0o600)
    options = ("--auth-user", "ann", "--auth-password", f"file:{secret}", "--read-token", EYE)
    with lone_node(*options, "--write-token", f"file:{secret}") as node:
        yield node.wait_ready()  # until then, a miss can be 503 instead of 404


READS = ["/v1/records", "/v1/records/x", "/listAllRecentData", "/v1/node", "/v1/peers", "/nowhere"]
SEED = json.dumps({"id": "seed", "raw": "r", "signature": sign("r")})
WRITES = [
    ("POST", "/v1/records", "fast"),
    ("POST", "/v1/records", "x" * 70_000),  # too large for the fast path, the short cut for small posts
    ("POST", "/postNewData", SEED),
    ("PUT", "/v1/records/put", "put"),
]


@pytest.mark.parametrize("path", READS)
def test_no_route_is_read_without_credentials(node: NodeProcess, path: str) -> None:
    """Reading without credentials, or with wrong ones, gives status 401. Every right kind works."""
    assert node.ask("GET", path).status == 401
    for good in (bearer(EYE), bearer(PEN), ANN):
        assert node.ask("GET", path, authorization=good).status in (200, 404)


@pytest.mark.parametrize(("method", "path", "body"), WRITES)
def test_no_route_is_written_to_without_credentials(
    node: NodeProcess, method: str, path: str, body: str
) -> None:
    """Posting needs credentials on the fast path and elsewhere.

    Credentials that allow only reading get status 403. A refused record is not stored.
    """
    before = json.loads(node.ask("GET", "/v1/node", authorization=bearer(EYE)).body)["records"]
    refused = node.ask(method, path, body)
    assert refused.status == 401
    assert refused.headers["www-authenticate"].startswith("Basic realm=")
    read_only = node.ask(method, path, body, authorization=bearer(EYE))
    assert read_only.status == 403
    if path == "/postNewData":
        assert refused.json() == {"result": False, "msg": "A password or token is required"}
    else:
        assert (refused.json()["code"], read_only.json()["code"]) == ("auth-required", "forbidden")
    assert json.loads(node.ask("GET", "/v1/node", authorization=bearer(EYE)).body)["records"] == before
    assert node.ask(method, path, body, authorization=bearer(PEN)).status in (200, 201)
    assert node.ask(method, path, body, authorization=ANN).status in (200, 201)


def test_health_needs_no_credentials_and_secrets_are_shown_nowhere(node: NodeProcess) -> None:
    """Health checks work without credentials. `/v1/node` says what is protected but shows no secret."""
    node.wait_ready()
    assert [node.ask("GET", path).status for path in ("/healthz", "/readyz")] == [200, 200]
    shown = node.ask("GET", "/v1/node", authorization=bearer(EYE))
    wanted = {"writing": "protected", "reading": "protected", "https": False}
    assert {key: shown.json()["access"][key] for key in wanted} == wanted
    told = shown.body.decode() + node.log.read_text()
    assert PEN not in told
    assert EYE not in told


def test_a_handshake_without_credentials_is_refused(node: NodeProcess) -> None:
    """WebSocket connections need credentials too."""
    shake = {"connection": "Upgrade", "upgrade": "websocket", "sec_websocket_version": "13"}
    answer = node.ask("GET", "/v1/ws", sec_websocket_key="dGhlIHNhbXBsZSBub25jZQ==", **shake)
    assert answer.status == 401


@pytest.mark.heavy
def test_the_commands_bring_credentials(node: NodeProcess, tmp_path: Path) -> None:
    """The commands take credentials from an option, a file or the environment.

    Without any, they say what is missing.
    """
    secret = tmp_path / "pen"
    secret.write_text(f"{PEN}\n")
    secret.chmod(0o600)
    results = [
        dayfly("post", "one", "--node", node.url, "--user", f"ann:{PEN}"),
        dayfly("post", "two", "--node", node.url, "--user", f"ann:file:{secret}"),
        dayfly("post", "three", "--node", node.url, "--token", f"file:{secret}"),
        dayfly("list", "--last", "1", "--node", node.url, DAYFLY_TOKEN=EYE),
        dayfly("peers", "--node", node.url, DAYFLY_USER=f"ann:{PEN}"),
    ]
    assert [(r.code, r.err) for r in results] == [(0, "")] * 5
    refused = dayfly("list", "--node", node.url)
    assert (refused.code, refused.out) == (1, "")
    assert "refused (auth-required): reading needs a user and password, or a token" in refused.err


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (("--user", "ann:a", "--token", "b"), "not both"),
        (("--user", "ann"), "NAME:PASSWORD"),
        (("--user", "ann:"), "printable ASCII"),
        (("--token", "file:/none"), "/none: there is no such file"),
        (("--token", "t\x07"), "printable ASCII"),
        (("--node", "https://127.0.0.1:1", "--ca", "/none"), "--ca: cannot read certificates from '/none'"),
        (("--node", "ftp://127.0.0.1:1"), "is not the address of a node"),
        (("--node", "http://ann:pw@127.0.0.1:1"), "cannot hold a user name; use --user NAME:PASSWORD"),
    ],
    ids=str,
)
@pytest.mark.heavy
def test_wrong_options_are_refused_before_anything_is_sent(options: tuple[str, ...], said: str) -> None:
    """The command reports wrong options and exits with code 2, without sending a request."""
    refused = dayfly("peers", *options)
    assert (refused.code, refused.out) == (2, "")
    assert said in refused.err


@pytest.mark.heavy
def test_too_many_wrong_passwords_are_429() -> None:
    """After too many wrong passwords, a client gets status 429 for a while, even with the right one."""
    with lone_node("--write-token", PEN) as node:
        answers = [node.ask("POST", "/v1/records", "x", authorization=bearer(f"g{n}")) for n in range(30)]
        statuses = [a.status for a in answers]
        assert statuses[:10] == [401] * 10
        assert 429 in statuses
        assert {a.headers["retry-after"] for a in answers if a.status == 429} <= {"1", "2", "3", "4", "5"}
        # reading needs no credentials here, so the limit does not apply
        assert node.ask("GET", "/v1/records").status == 200
        node.wait_logged("wrong password or token")
        assert node.log.read_text().count("wrong password or token") == 1


@pytest.mark.heavy
def test_posts_beyond_the_rate_are_told_when_to_come_back() -> None:
    """The rate limit counts each record of a batch, on the fast path and elsewhere. Reading still works."""
    with lone_node("--post-rate", "2") as node:
        batch = "\n".join(json.dumps({"raw": f"r{n}"}) for n in range(40))
        first = node.ask("POST", "/v1/records", batch, content_type="application/x-ndjson")
        assert first.status == 200
        for path in ("/v1/records", "/v1/records?slow=1"):
            refused = node.ask("POST", path, "x")
            assert (refused.status, refused.json()["code"]) == (429, "too-many")
            assert 1 <= int(refused.headers["retry-after"]) <= 20
        assert node.get("/v1/node")["records"] == 40
        assert node.get("/v1/node")["clients"]["posts_limited"] == 2


@pytest.mark.heavy
def test_the_whole_way_over_https(tmp_path: Path) -> None:
    """The log shows the https address. The commands trust only the certificates that they are given."""
    certificate, key = make_certificate(tmp_path)
    with lone_node("--http-cert", str(certificate), "--http-key", str(key), tls=True) as node:
        url = f"https://127.0.0.1:{node.port}"
        node.wait_logged(f'"http": "{url}"')
        assert dayfly("post", "hello", "--node", url, "--ca", str(certificate)).code == 0
        assert dayfly("list", "--node", url, DAYFLY_CA=str(certificate)).lines[0]["raw"] == "hello"
        for command in ("list", "watch"):
            distrusted = dayfly(command, "--node", url)
            assert (distrusted.code, distrusted.out) == (3, "")
            assert "is not trusted" in distrusted.err
        assert "write https://" in dayfly("list", "--node", f"http://127.0.0.1:{node.port}").err


def test_a_certificate_that_cannot_be_used_stops_the_start(tmp_path: Path) -> None:
    """A node with a bad certificate prints one line that names the file, and exits with code 1."""
    ended = dayfly("up", "--http", "127.0.0.1:0", "--no-multicast", "--http-cert", str(tmp_path / "none.pem"))
    assert ended.code == 1
    assert "none.pem cannot be read" in ended.err


@pytest.mark.parametrize(
    ("options", "note"),
    [
        ((), "can post and read"),
        (("--write-token", PEN), "can read"),
        (("--read-token", EYE), "can post"),
        (("--write-token", PEN, "--read-token", EYE), "passwords and tokens unencrypted"),
    ],
    ids=str,
)
@pytest.mark.heavy
def test_a_node_that_others_can_reach_warns_about_open_access(options: tuple[str, ...], note: str) -> None:
    """A node that other machines can reach warns once at its start if it is not protected."""
    with lone_node(*options, host="0.0.0.0") as node:  # noqa: S104 - others must reach it
        node.wait_logged("for notifications on your phone")  # the last line of the start
        lines = [json.loads(line) for line in node.log.read_text().splitlines()]
        assert sum(note in line["event"] for line in lines if line["level"] == "warning") == 1
