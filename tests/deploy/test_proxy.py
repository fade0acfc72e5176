"""Debian's nginx and Caddy run the blocks of docs/deploy/proxy.md, and its commands work with them.

Only names, ports and paths are replaced. Everything listens on loopback, and each client has a loopback
address of its own.
"""

import gzip
import http.client
import json
import os
import re
import shlex
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from shutil import which

import pytest
from playwright.sync_api import expect, sync_playwright
from websockets.sync.client import connect

from tests.certificates import make_certificate
from tests.dayfly.commands import dayfly
from tests.docs.pages import Machine, Page
from tests.files import MIB, noise
from tests.foreign import need, python
from tests.processes import ROOT, Cluster, NodeProcess, cluster, free_port, wait_until
from tests.programs import wait_for_port

pytestmark = pytest.mark.heavy

PAGE = (ROOT / "docs/deploy/proxy.md").read_text()
SITE, BIND, GZIP, _, STREAM, LISTEN = re.findall(r"```nginx\n(.*?)```", PAGE, re.DOTALL)
(CADDYFILE,) = re.findall(r"```caddyfile\n(.*?)```", PAGE, re.DOTALL)
SERVER, HOME = re.findall(r"^dayfly up (.*)", PAGE, re.MULTILINE)
NGINX = "/usr/sbin/nginx"

NGINX_MAIN = """
load_module /usr/lib/nginx/modules/ngx_stream_module.so;
daemon off; master_process off; pid nginx.pid; error_log stderr;
events { worker_connections 768; }
http {
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    %s
}
"""

# With a certificate from a file, and without these services, Caddy contacts nobody.
CADDY_OFFLINE = """{
    admin off
    auto_https off
    ocsp_stapling off
    default_bind 127.0.0.1
}
"""

TUSPY = """
import sys
from tusclient.client import TusClient
client = TusClient(sys.argv[1] + "/v1/uploads?id=tus")
first = client.uploader("f", chunk_size=2**21)
first.upload(stop_at=2**21)
second = client.uploader("f", url=first.url)
print(second.offset)
second.upload()
"""


@dataclass
class Site:
    nodes: Cluster
    node: NodeProcess
    folder: Path
    port: int
    peer_port: int

    @property
    def url(self) -> str:
        return f"https://localhost:{self.port}"

    @property
    def ca(self) -> str:
        return str(self.folder / "server.pem")

    @property
    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.ca)

    def connect(self, client: int):
        source = (f"127.0.1.{client}", 0)
        return closing(
            http.client.HTTPSConnection(
                "localhost", self.port, timeout=30, source_address=source, context=self.tls
            )
        )

    def ask(self, client: int, method: str, path: str, body=None, **headers) -> tuple[int, bytes]:
        with self.connect(client) as connection:
            connection.request(method, path, body, {k.replace("_", "-"): v for k, v in headers.items()})
            answer = connection.getresponse()
            return answer.status, answer.read()

    def websocket(self, client: int, path: str):
        tcp = socket.create_connection(("127.0.0.1", self.port), 30, (f"127.0.1.{client}", 0))
        return connect(f"wss://localhost:{self.port}{path}", sock=tcp, ssl=self.tls, proxy=None)


@contextmanager
def proxy(
    kind: str, folder: Path, port: int, node_port: int, peer_port: int, site: str = SITE
) -> Iterator[Callable[[str], str]]:
    """Run the proxy, and provide a function that writes the test's places into a text of the page."""
    need(NGINX, "caddy")
    certificate, key = make_certificate(folder)
    local = {
        "/etc/letsencrypt/live/dayfly.example/fullchain.pem": certificate,
        "/etc/letsencrypt/live/dayfly.example/privkey.pem": key,
        "/var/log/nginx": folder,
        "listen 443": f"listen 127.0.0.1:{port}",
        "listen [::]:443": f"listen 127.0.0.6:{port}",
        "server_name dayfly.example": "server_name localhost",
        "dayfly.example {": f"https://localhost:{port} {{\ntls {certificate} {key}",
        "https://dayfly.example": f"https://localhost:{port}",
        "dayfly.example:443": f"localhost:{port}",
        ":8080": f":{node_port}",
        ":7946": f":{peer_port}",
        ":7947": f":{free_port()}",
        ":8443": f":{free_port()}",
    }

    def here(text: str) -> str:
        return re.sub("|".join(map(re.escape, local)), lambda found: str(local[found[0]]), text)

    command = [NGINX, "-p", str(folder), "-e", "stderr", "-c", "config"]
    if kind == "caddy":
        config = CADDY_OFFLINE + here(CADDYFILE)
        command = ["caddy", "run", "--adapter", "caddyfile", "--config", "config"]
    elif kind == "nginx-443":
        config = here(NGINX_MAIN % re.sub(r"( +listen .*\n)+", LISTEN, site) + STREAM)
    else:
        config = here(NGINX_MAIN % site)
    assert all(address.startswith("127.") for address in re.findall(r"listen (\S+)", config))
    (folder / "config").write_text(config)
    home = dict.fromkeys(("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"), str(folder))
    with subprocess.Popen(command, cwd=folder, env=os.environ | home) as process:
        try:
            wait_for_port(port)
            yield here
        finally:
            process.kill()


@contextmanager
def running(kind: str, folder: Path, *options: str, site: str = SITE, server: str = SERVER) -> Iterator[Site]:
    port, node_port, peer_port = free_port(), free_port(), free_port()
    with cluster() as nodes, proxy(kind, folder, port, node_port, peer_port, site) as here:
        flags = [*shlex.split(here(server)), "--peer", f"127.0.0.1:{peer_port}", *options]
        node = NodeProcess([*flags, "--cluster", nodes.name, "--multicast", "off"], node_port).start()
        nodes.nodes.append(node)
        made = Site(nodes, node.wait_ready(), folder, port, peer_port)
        wait_until(lambda: made.ask(1, "GET", "/readyz")[0] == 200, "the proxy answers")
        yield made


@pytest.fixture(scope="module", params=["nginx", "caddy", "nginx-443"])
def kind(request) -> str:
    return request.param


@pytest.fixture(scope="module")
def site(kind, tmp_path_factory) -> Iterator[Site]:
    with running(kind, tmp_path_factory.mktemp(kind), "--files", "all") as made:
        yield made


def in_chromium(site: Site, health: str, posts: bool) -> None:
    """Run in a thread of its own: the session's Playwright may have an event loop in the main one."""
    need("chromium")

    def visit() -> None:
        with sync_playwright() as playwright:
            browser = playwright.chromium.launch(executable_path=which("chromium"), args=["--no-sandbox"])
            page = browser.new_page(ignore_https_errors=True)
            page.goto(site.url)
            expect(page.locator("#health-words")).to_contain_text(health, timeout=30_000)
            expect(page.locator("#trouble")).to_have_text("" if posts else re.compile(health))
            if posts:
                page.fill("#post-raw", "from the page")
                page.click("#post-send")
                expect(page.locator(".row", has_text="from the page")).to_have_count(1, timeout=30_000)
            browser.close()

    with ThreadPoolExecutor(1) as thread:
        thread.submit(visit).result()


def test_the_dashboard_posts_and_follows(site) -> None:
    in_chromium(site, "Connected", posts=True)


def test_the_dashboard_says_if_only_its_websocket_fails(tmp_path) -> None:
    with running("nginx", tmp_path, site=re.sub(r".*set_header (Upgrade|Connection).*", "", SITE)) as site:
        in_chromium(site, "its WebSocket fails", posts=False)


def test_nginx_logs_no_query(tmp_path) -> None:
    with running("nginx", tmp_path) as site:
        site.ask(1, "GET", "/healthz?auth=secret")
        log = tmp_path / "dayfly.log"
        wait_until(lambda: "GET /healthz" in log.read_text(), "the request is logged")
        assert "secret" not in log.read_text()


def test_nginx_compresses_lists_but_no_feed(tmp_path) -> None:
    with running("nginx", tmp_path, site=SITE.replace("location / {\n", "location / {\n" + GZIP)) as site:
        text = "it rains " * 1000
        site.node.post(text, "news/1")
        status, body = site.ask(1, "GET", "/v1/records", accept_encoding="gzip")
        assert (status, json.loads(gzip.decompress(body))["records"][0]["raw"]) == (200, text)
        with site.connect(2) as connection:
            connection.request("GET", "/v1/stream?since=all", headers={"accept-encoding": "gzip"})
            assert any(text.encode() in line for line in connection.getresponse())


def test_feeds_are_not_buffered(site) -> None:
    with ExitStack() as stack:
        feeds = []
        for path, accept in (
            ("/v1/stream?prefix=news/", "text/event-stream"),
            ("/v1/stream?prefix=news/", "application/x-ndjson"),
            ("/news/json", "*/*"),
        ):
            connection = stack.enter_context(site.connect(2))
            connection.request("GET", path, headers={"accept": accept})
            feeds.append(connection.getresponse())
        websocket = stack.enter_context(site.websocket(2, "/news/ws"))
        assert json.loads(websocket.recv(30))["event"] == "open"
        assert site.ask(3, "POST", "/news", "it rains")[0] == 200
        assert json.loads(websocket.recv(30))["message"] == "it rains"
        for feed in feeds:
            assert any(b"it rains" in line for line in feed)


def test_ntfy_and_tus_clients(site, monkeypatch) -> None:
    need("ntfy")
    for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.setenv(name, site.ca)
    (site.folder / "client.yml").touch()
    config = f"--config={site.folder / 'client.yml'}"
    subprocess.run(["ntfy", "publish", config, f"{site.url}/door", "open"], check=True, timeout=30)
    polled = subprocess.check_output(["ntfy", "subscribe", config, "--poll", f"{site.url}/door"], timeout=30)
    assert json.loads(polled)["message"] == "open"
    data = noise(11 * MIB)
    (site.folder / "f").write_bytes(data)
    assert python(TUSPY, site.url, cwd=site.folder) == 2 * MIB
    assert site.ask(4, "GET", "/v1/files/tus") == (200, data)


def test_a_stranger_cannot_retract_but_the_server_can(site) -> None:
    """If posting is open, only the node's own machine may retract. A proxy's clients are not local."""
    site.node.post("secret", "a//b")
    for headers in ({}, {"x_forwarded_for": "127.0.0.1"}):
        assert site.ask(5, "DELETE", "/v1/records/a%2F%2Fb", **headers)[0] == 403
    with site.websocket(5, "/v1/ws") as websocket:
        websocket.send(json.dumps({"op": "retract", "id": "a//b"}))
        assert any("local-only" in websocket.recv(30) for _ in range(2))
    assert "local-only" in dayfly("retract", "a//b", "--node", site.url, "--ca", site.ca).err
    assert site.ask(5, "GET", "/v1/records/a%2F%2Fb")[0] == 200
    assert dayfly("retract", "a//b", "--node", site.node.url).code == 0
    assert site.ask(5, "GET", "/v1/records/a%2F%2Fb")[0] != 200


def test_a_proxy_that_adds_no_header_is_not_local(tmp_path) -> None:
    with running("nginx", tmp_path, site=re.sub(r".*proxy_set_header.*", "", SITE)) as site:
        for headers in ({}, {"x_forwarded_for": "127.0.0.2"}):
            assert site.ask(5, "DELETE", "/v1/records/door", **headers)[0] == 403


def test_nginx_with_an_address_of_its_own_leaves_local_programs_local(tmp_path) -> None:
    trusted = re.search(r"restart the node with `(.*?)`", PAGE)[1]
    server = SERVER.replace("--trusted-proxy 127.0.0.1", trusted)
    plain_port, token = free_port(), {"authorization": "Bearer pen"}
    block = re.sub(r" +proxy_pass .*\n", lambda line: line[0] + BIND, SITE)
    block = block.replace("server_name", f"listen 127.0.0.1:{plain_port}; server_name")
    with running("nginx", tmp_path, "--write-token", "pen", site=block, server=server) as site:

        def doctor_warns() -> bool:
            done = dayfly("doctor", "--http", site.node.url, "--token", "pen", DAYFLY_MULTICAST="off")
            return "come unencrypted" in " ".join(done.out.split())

        assert site.node.ask("POST", "/v1/records", "local", **token).status == 201
        assert site.ask(5, "POST", "/v1/records", "encrypted", **token)[0] == 201
        assert not doctor_warns()
        with closing(http.client.HTTPConnection("localhost", plain_port, 30, ("127.0.1.5", 0))) as plain:
            plain.request("POST", "/v1/records", "in the clear", token)
            assert plain.getresponse().status == 201
        assert doctor_warns()


def subscribe(site: Site, stack: ExitStack, client: int) -> int:
    connection = stack.enter_context(site.connect(client))
    connection.request("GET", "/many/json")
    return connection.getresponse().status


def test_subscribers_do_not_count_as_requests_of_their_client(site) -> None:
    with ExitStack() as stack:
        assert [subscribe(site, stack, 10) for _ in range(80)] == [200] * 80


def test_feeds_are_limited_for_each_client(kind, tmp_path) -> None:
    with running(kind, tmp_path, "--connections-max", "512") as site, ExitStack() as stack:
        stack.enter_context(site.websocket(10, "/many/ws")).recv(30)
        assert [subscribe(site, stack, 10) for _ in range(48)] == [200] * 47 + [503]
        assert [subscribe(site, stack, 11 + n % 5) for n in range(32)] == [200] * 32


def test_uploads_are_limited_for_each_client(site) -> None:
    """Nine uploads that stall take all places of one address."""
    with ExitStack() as stack:
        piece = noise(MIB)
        stalled = [stack.enter_context(site.connect(20)) for _ in range(9)]
        for n, each in enumerate(stalled):
            each.request("PUT", f"/v1/files/slow{n}", piece, {"content-length": str(2 * MIB)})
        other = stack.enter_context(site.connect(21))
        other.timeout = 10  # shorter than the wait for a place
        other.request("PUT", "/v1/files/other", piece)
        assert other.getresponse().status == 201
        for each in stalled:
            each.send(piece)
            assert each.getresponse().status == 201


def test_a_wrong_token_locks_out_only_its_client(kind, tmp_path) -> None:
    with running(kind, tmp_path, "--write-token", "pen") as site:

        def post(client: int, token: str, **headers: str) -> int:
            return site.ask(client, "POST", "/v1/records", "x", authorization=f"Bearer {token}", **headers)[0]

        assert 429 in [post(30, "old", x_forwarded_for=f"192.0.2.{n}") for n in range(14)]
        assert post(31, "pen") == 201
        assert dayfly("post", "hello", "--node", site.node.url, "--token", "pen").code == 0
        site.node.wait_logged("127.0.1.30")


def test_doctor_checks_the_node_through_the_proxy(site) -> None:
    done = dayfly("doctor", "--http", site.url, "--ca", site.ca, DAYFLY_MULTICAST="off")
    assert done.code == 0, done.out
    assert f"answers at {site.url}" in done.out, done.out


def test_the_reference_names_the_public_scheme(site) -> None:
    assert site.url.encode() in site.ask(6, "GET", "/docs")[1]


def test_peers_link_through_port_443(tmp_path) -> None:
    """Both homes listen on the server's port number, so it sees all three nodes at one address."""
    key = tmp_path / "cluster.key"
    assert dayfly("keygen", "-o", str(key)).code == 0
    with running("nginx-443", tmp_path, "--key-file", str(key)) as site:
        flags = HOME.replace("cluster.key", str(key)).replace("dayfly.example:443", f"localhost:{site.port}")
        homes = [
            site.nodes.add(*shlex.split(flags), "--peer", f"127.0.2.{n}:{site.peer_port}", multicast=False)
            for n in (1, 2)
        ]
        for home in homes:
            home.wait_ready()
        wait_until(lambda: len(site.node.peers) == 2, "both homes are linked")
        wait_until(lambda: len(homes[0].get("/v1/peers")["peers"]) == 2, "the homes know each other")
        answer = homes[0].ask("POST", "/v1/records?wait=all&timeout=30s", "from home")
        assert (answer.status, answer.json()["reach"]["of"]) == (201, 3), answer
        assert homes[1].records == 1
        for node in site.nodes.nodes:
            assert [peer for peer in node.get("/v1/peers")["peers"] if peer["state"] == "lost"] == []


def test_the_commands_of_the_page_work_from_the_top(tmp_path) -> None:
    need("curl")
    server, bare, laptop, home = (Machine(tmp_path / name) for name in ("server", "bare", "laptop", "home"))
    home.environment |= {"DAYFLY_HTTP": f"127.0.0.1:{home.port}", "DAYFLY_PEER": home.peer}
    for machine in (server, bare, home):
        machine.environment["DAYFLY_MULTICAST"] = "off"
    node, port, peer_port = NodeProcess([], server.port), free_port(), int(server.peer.partition(":")[2])
    with proxy("nginx-443", tmp_path, port, server.port, peer_port) as here:
        page = Page(here(PAGE), server)
        up = page.take("--public-url").strip()
        assert dayfly("init", *server.options.split(), **server.environment).code == 0
        with server.in_background(up):
            wait_until(lambda: node.answers, "the private node is ready")
            refused = laptop.type(f"curl --cacert ../server.pem https://localhost:{port}/v1/records")
            assert json.loads(refused)["status"] == 401
            # Unlike a link, `join` sends a server name, which nginx must not take for a browser's.
            laptop.type(f"{page.run('dayfly invite').strip()} {laptop.options}")
        wait_until(lambda: not node.answers, "the private node has ended")

        # The other examples are for a server without `init`.
        key = home.home / "cluster.key"
        assert dayfly("keygen", "-o", str(key)).code == 0
        with (
            bare.in_background(f"{up} --peer {server.peer} --key-file {key} --no-private"),
            home.in_background(page.take("--join")),
        ):
            wait_until(lambda: node.answers and len(node.peers) == 1, "the nodes are linked")
            node.post("open", "door")
            page.run("--interface")
            assert node.ask("GET", "/v1/records/door").status == 410
        assert not page.left
