"""Commands without flags: the administrator's token of the own node, and `dayfly login`."""

import json
import ssl
import subprocess
from contextlib import closing

import pytest

from dayfly.cli.connect import default_node
from dayfly.cli.connect.known import KnownAddress
from dayfly.cli.connect.logins import Login, logins_path, write_logins
from dayfly.running.local import LocalNode, registered, running_nodes
from node.http_client.errors import NodeUnreachable
from tests.api.nodes import lone_node
from tests.dayfly.cli.fake_nodes import impostor
from tests.dayfly.cli.login_home import home, run  # noqa: F401 - a fixture
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.foreign import need
from tests.processes import ROOT, free_port, wait_until


def set_up(tmp_path, url):
    (tmp_path / "dayfly.toml").write_text(f'http = "{url.rpartition("/")[2]}"\nprivate = true\n')


def pin(tmp_path):
    command = ["openssl", "x509", "-noout", "-fingerprint", "-sha256", "-in", tmp_path / "site.pem"]
    return "--fingerprint", subprocess.check_output(command, text=True)


def certificate(tmp_path):
    need("openssl")
    file = tmp_path / "site.pem"
    new = ["req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=elsewhere"]
    subprocess.run(["openssl", *new, "-keyout", file, "-out", file], check=True, capture_output=True)
    file.chmod(0o600)
    return str(file)


@pytest.mark.heavy
def test_commands_reach_the_closed_node_and_flags_win(tmp_path, monkeypatch):
    with lone_node("--private", "--http-cert", certificate(tmp_path), tls=True) as node:
        set_up(tmp_path, node.url)
        (tmp_path / "a.txt").write_text("a")
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{free_port()}")
        for line in (
            *("post hello --id a/1", "get a/1", "set home/temp 21", "send a.txt", "get a.txt -o b.txt"),
            *("list", "jobs", "peers", "retract a/1", "expect jobs/x --within 1h"),
        ):
            done = run(*line.split())
            assert done.exit_code == 0, (line, done.output)
        assert "is wrong" in run("list", "--token", "wrong").stderr

        port = default_node.NODE_DEFAULT.rpartition(":")[2]
        with impostor(lambda _: b'{"cluster": "demo-1"}') as (url, seen):
            monkeypatch.setattr(default_node, "NODE_DEFAULT", url)
            assert run("post", "secret").exit_code == 0
            (tmp_path / "dayfly.toml").unlink()  # A private node that was started with flags wins too.
            assert "secret" in run("list").stdout
            assert not [request for request in seen if "/v1/node" not in request]
            assert "authorization" not in "".join(seen).lower()
        assert run("list", "--node", f"{port},{node.port}").exit_code == 0


@pytest.mark.heavy
def test_a_command_that_stalls_in_the_handshake_still_uses_the_token(tmp_path, monkeypatch):
    wrap = ssl.SSLContext.wrap_socket

    def wrap_after_the_node_has_given_up(context, sock, **options):
        monkeypatch.setattr(ssl.SSLContext, "wrap_socket", wrap)
        sock.settimeout(60)
        assert sock.recv(1) == b""
        return wrap(context, sock, **options)

    with lone_node("--private", "--http-cert", certificate(tmp_path), tls=True) as node:
        set_up(tmp_path, node.url)
        monkeypatch.setattr(ssl.SSLContext, "wrap_socket", wrap_after_the_node_has_given_up)
        done = run("post", "hello")
    assert done.exit_code == 0, done.output


def test_another_program_on_the_port_gets_no_token(tmp_path):
    """The administrator's token goes only to a program that proves that it knows it."""
    with (
        impostor(lambda _: b'{"proof": "x"}') as (url, seen),
        registered(LocalNode(1, "a", "a", 1, url, "the-secret", private=True)),
    ):
        set_up(tmp_path, url)
        assert run("post", "hello").exit_code == 3
    assert any("/v1/admin/proof" in request for request in seen)
    assert "the-secret" not in "".join(seen)


@pytest.mark.heavy
def test_an_empty_credential_never_gets_the_administrators_token(monkeypatch):
    with lone_node("--private") as node:
        assert run("list", "--node", node.url).exit_code == 0
        for empty in ("--token", "--user"):
            assert run("list", "--node", node.url, empty, "").exit_code == 1
        monkeypatch.setenv("DAYFLY_TOKEN", "")
        assert run("list", "--node", node.url).exit_code == 1
    with lone_node() as node:
        assert run("post", "a", "--node", node.url, "--token", "").exit_code == 0


@pytest.mark.heavy
def test_a_watch_survives_a_restart_with_a_new_token(tmp_path):
    with lone_node("--private") as node, (out := tmp_path / "out").open("w") as file:
        command = [*COMMAND, "watch", "--since", "all", "--node", node.url]
        environment = ENVIRONMENT | {"XDG_STATE_HOME": str(tmp_path / "XDG_STATE_HOME")}
        with subprocess.Popen(command, cwd=ROOT, env=environment, stdout=file) as watch:
            try:
                (before,) = running_nodes()
                assert run("post", "first", "--node", node.url).exit_code == 0
                wait_until(lambda: "first" in out.read_text(), "the watch runs")
                node.kill()
                node.start().wait_ready()
                assert running_nodes()[0].token != before.token
                assert run("post", "second", "--node", node.url).exit_code == 0
                wait_until(lambda: "second" in out.read_text(), "the watch continues", 20)
            finally:
                watch.kill()


@pytest.mark.heavy
def test_a_restarting_node_is_not_asked_without_its_token():
    with lone_node("--private") as node:
        address = KnownAddress(node.url)
        with closing(address.connection()) as connection:
            connection.connect()
        (killed,) = running_nodes()
        node.kill()
        node.start().wait_ready()
        running_nodes()[0].path.write_bytes(b"")  # the node would replace a deleted file
        # A command read the old file, just before the node replaced it.
        with registered(killed), pytest.raises(NodeUnreachable), closing(address.connection()) as connection:
            connection.connect()
        node.kill()
        node.arguments.remove("--private")
        node.start().wait_ready()
        with closing(address.connection()) as connection:
            connection.connect()


def test_a_login_or_a_private_set_up_wins_over_a_demo(tmp_path, monkeypatch):
    """That also holds while their node is down."""
    own = f"http://127.0.0.1:{free_port()}"
    with impostor(lambda _: b'{"cluster": "demo-1"}') as (demo, _):
        monkeypatch.setattr(default_node, "NODE_DEFAULT", demo)
        assert default_node.usual_node() == demo
        assert not default_node.has_other_node()
        write_logins([Login("https://desk:8080", "token")])
        assert default_node.usual_node() == "https://desk:8080"
        assert default_node.has_other_node()
        write_logins([])
        set_up(tmp_path, own)
        assert default_node.usual_node() == own
        assert default_node.has_other_node()


def test_a_login_wins_over_a_demo_on_the_port_of_a_private_set_up(tmp_path, monkeypatch, capsys):
    write_logins([Login("https://desk:8080", "token")])
    with impostor(lambda _: b'{"cluster": "demo-1"}') as (url, _):
        monkeypatch.setattr(default_node, "NODE_DEFAULT", url)
        set_up(tmp_path, url)
        assert default_node.usual_node() == "https://desk:8080"
        assert "a demo has the port of your node" in capsys.readouterr().err
    assert default_node.usual_node() == url
    assert default_node.has_other_node()  # A demo asks this before it starts.


def test_a_command_names_the_login_if_the_node_of_a_key_is_down(monkeypatch, capsys):
    write_logins([Login("https://desk:8080", "token")])
    monkeypatch.setenv("DAYFLY_KEY_FILE", "cluster.key")
    failed = run("post", "a")
    assert failed.exit_code == 3
    assert "--node https://desk:8080" in failed.stderr
    with impostor(lambda _: b'{"cluster": "home"}') as (url, _):
        monkeypatch.setattr(default_node, "NODE_DEFAULT", url)
        assert default_node.usual_node() == url
    assert capsys.readouterr().err == ""


def test_a_token_that_may_only_post_logs_in(tmp_path, monkeypatch):
    made = run("token", "hash", "backup", "--post", "backups/")
    (tokens := tmp_path / "tokens").write_text(made.stdout)
    tokens.chmod(0o644)
    with lone_node("--private", "--tokens-file", str(tokens)) as node:
        node.wait_ready()
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "laptop"))
        assert run("login", node.url, stdin=made.stderr.split()[-1]).exit_code == 0
        assert run("post", "done", "--id", "backups/1").exit_code == 0
        assert "may not read" in run("list").stderr
        plain = run("post", "done")
        assert plain.exit_code == 0, plain.output
        assert json.loads(plain.stdout)["id"].startswith("backups/")


@pytest.mark.heavy
def test_login_checks_remembers_and_pins(tmp_path, monkeypatch):
    """The pinned certificate keeps another server from posing as the node."""
    flags = ("--private", "--write-token", "right", "--http-cert", certificate(tmp_path))
    with lone_node(*flags, tls=True) as node, lone_node() as open_node:
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "laptop"))
        address = f"127.0.0.1:{node.port}"
        unasked = run("login", address, stdin="right\n")
        assert (unasked.exit_code, "add --fingerprint" in unasked.stderr) == (2, True)
        assert "token is wrong" in run("login", address, *pin(tmp_path), stdin="wrong\n").stderr
        assert run("login", address, "--fingerprint", "00", stdin="right\n").exit_code == 1
        assert "checks no tokens" in run("login", open_node.url, "--token", "any").stderr
        assert not logins_path().exists()

        done = run("login", address, *pin(tmp_path), stdin="right\r\n")
        saved = json.loads(logins_path().read_text())
        assert (done.exit_code, saved["version"], logins_path().stat().st_mode & 0o777) == (0, 1, 0o600)
        assert saved["logins"][0]["fingerprint"] in done.stderr
        assert run("post", "hello").exit_code == 0
        assert "hello" in run("list", "--node", address).stdout
        assert "is wrong" in run("list", "--token", "wrong").stderr

        node.kill()
        certificate(tmp_path)
        with monkeypatch.context() as elsewhere:
            elsewhere.setenv("XDG_STATE_HOME", str(tmp_path / "server"))
            node.start()
        wait_until(lambda: node.log.read_text().count('"node up"') == 2, "the node is back")
        for arguments in (["post", "x"], ["login", address, "--token", "right"]):
            done = run(*arguments)
            assert done.exit_code == 3
            assert f"dayfly logout https://{address}" in done.stderr
        assert run("logout").exit_code == 0
        assert not logins_path().exists()
        assert run("logout").exit_code == 1
        assert run("login", address, *pin(tmp_path), "--token", "right").exit_code == 0

        for content, said in (('{"version": 2}', "later release"), ("junk", "damaged")):
            logins_path().write_text(content)
            assert said in run("list").stderr
        assert run("logout", "--all").exit_code == 0
