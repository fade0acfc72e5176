"""The client port's certificate, as `doctor`, logins and watches meet it."""

import json
import os
import shutil
import ssl
import subprocess
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest

from dayfly import Client, NodeUnreachable
from dayfly.cli.connect.logins import logins_path
from node.http_client.connection import fingerprint_of
from node.process.clock import system_wall_ms
from node.settings.self_signed import new_private_key, self_signed
from tests.api.nodes import lone_node
from tests.dayfly.cli.login_home import home, run  # noqa: F401 - `home` is an autouse fixture
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.foreign import need
from tests.processes import ROOT, free_port, wait_until
from tests.programs import running

DAY_MS = 86_400_000


def write_certificate(key, hosts=(), age_days=0):
    Path("https.key").write_bytes(key)
    Path("https.key").chmod(0o600)
    Path("https.crt").write_bytes(self_signed(key, hosts, system_wall_ms() - age_days * DAY_MS))


@contextmanager
def https_node(*flags, host="127.0.0.1"):
    files = (
        "--http-cert",
        str(Path("https.crt").absolute()),
        "--http-key",
        str(Path("https.key").absolute()),
    )
    with lone_node("--private", *files, *flags, tls=True, host=host) as node:
        yield node


def verifies(name, certificate):
    command = ["openssl", "verify", "-CAfile", "https.crt", "-verify_hostname", name, certificate]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def vouches_for(name):
    new = "req -x509 -newkey ed25519 -nodes -keyout leaf.key -out leaf.crt -CA https.crt -CAkey https.key"
    more = ["-subj", "/CN=leaf", "-addext", f"subjectAltName=DNS:{name}"]
    subprocess.run(["openssl", *new.split(), *more], capture_output=True, check=True)
    return verifies(name, "leaf.crt")


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("hosts", "own"),
    [
        (["dev", "dev.local"], ["dev", "dev.local", "localhost"]),
        (["dev.home.dev", "dev", "a.localhost"], ["dev.home.dev", "localhost", "a.localhost"]),
    ],
)
def test_a_certificate_vouches_for_no_name_below_the_hosts(hosts, own):
    need("openssl")
    write_certificate(new_private_key(), hosts)
    assert all(verifies(name, "https.crt") and vouches_for(name) for name in own)
    assert not any(map(vouches_for, ("shop.example.dev", "example.dev", f"a.{hosts[0]}", "example.org")))


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("age_days", "address", "level", "said"),
    [
        (0, "127.0.0.1", "good", "valid"),
        (0, "127.0.0.3", "warning", "127.0.0.3"),
        (770, "127.0.0.1", "warning", "expires"),
        (900, "127.0.0.1", "bad", "expired"),
    ],
)
def test_doctor_judges_the_certificate_that_is_served(age_days, address, level, said):
    write_certificate(key := new_private_key(), age_days=age_days)
    with https_node(host=address) as node:
        write_certificate(key, [address])  # without a reload, this renewal helps no client
        command = [*COMMAND, "doctor", "--node", f"https://{address}:{node.port}"]
        environment = ENVIRONMENT | {"XDG_STATE_HOME": os.environ["XDG_STATE_HOME"]}
        done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    (found,) = [line for line in map(json.loads, done.stdout.splitlines()) if line["check"] == "https"]
    assert found["level"] == level
    assert said in found["found"]
    assert ("dayfly init --certificate" in found["fix"]) == (level != "good")
    assert level != "bad" or done.returncode == 1


@pytest.mark.heavy
def test_a_login_survives_a_renewal_but_no_other_key(tmp_path, monkeypatch):
    def run_as(user, *arguments):
        with monkeypatch.context() as laptop:
            laptop.setenv("XDG_STATE_HOME", str(tmp_path / user))
            return run(*arguments)

    def restart(key, starts):
        node.kill()
        write_certificate(key, ["new.example"])
        node.start()
        wait_until(lambda: node.log.read_text().count('"node up"') == starts, "the node is back")

    write_certificate(key := new_private_key())
    with https_node("--write-token", "right") as node:
        url = f"https://127.0.0.1:{node.port}"
        pin = fingerprint_of(ssl.PEM_cert_to_DER_cert(Path("https.crt").read_text()))
        assert run_as("new", "login", url, "--token", "right", "--fingerprint", pin).exit_code == 0
        stored = json.dumps({"version": 1, "logins": [{"url": url, "token": "right", "fingerprint": pin}]})
        (earlier := tmp_path / "earlier" / "dayfly" / logins_path().name).parent.mkdir(parents=True)
        earlier.write_text(stored)
        earlier.chmod(0o600)
        assert run_as("earlier", "post", "a").exit_code == 0

        restart(key, 2)
        assert [run_as(user, "post", "b").exit_code for user in ("new", "earlier")] == [0, 0]
        assert earlier.read_text() == stored
        assert run_as("new", "login", url, "--token", "right").exit_code == 0

        watch = [*COMMAND, "watch", "--since", "all", "--node", f"{url},{free_port()}"]
        with running(*watch, XDG_STATE_HOME=str(tmp_path / "new")) as it:
            wait_until(lambda: '"raw"' in it.log.read_text(), "the watch has begun")
            restart(new_private_key(), 3)
            wait_until(lambda: "dayfly logout" in it.log.read_text(), "the watch gives advice")
            assert f"dayfly logout {url} && dayfly login {url}" in it.log.read_text().splitlines()
        (kept,) = (tmp_path / "earlier").rglob("*.der")
        kept.write_bytes(ssl.PEM_cert_to_DER_cert(Path("https.crt").read_text()))
        for user in ("new", "earlier"):
            assert "has changed" in run_as(user, "post", "c").stderr
            for command in ("list", "watch"):
                said = run_as(user, command, "--node", f"{url},{free_port()}").stderr
                assert f"dayfly logout {url} && dayfly login {url}" in said.splitlines()
            assert run_as(user, "logout").exit_code == 0
            assert not [path for path in (tmp_path / user).rglob("*") if path.is_file()]


def test_a_certificate_for_another_address_needs_a_renewal():
    write_certificate(new_private_key())
    with https_node(host="127.0.0.3") as node:
        client = Client(f"https://127.0.0.3:{node.port}", ca=Path("https.crt"))
        with pytest.raises(NodeUnreachable, match="dayfly init --certificate"):
            client.post("hello")


def test_an_expired_certificate_needs_a_renewal():
    write_certificate(new_private_key(), age_days=900)
    with https_node() as node, pytest.raises(NodeUnreachable, match=r"expired.*init --certificate.*reload"):
        Client(f"https://127.0.0.1:{node.port}", ca=Path("https.crt")).post("hello")


def test_a_client_can_trust_a_certificate_and_its_renewal_in_either_order():
    write_certificate(key := new_private_key())
    served, renewed = Path("https.crt").read_bytes(), self_signed(key, [], system_wall_ms())
    with https_node("--write-token", "right") as node:
        for number, both in enumerate((served + renewed, renewed + served)):
            (trusted := Path(f"{number}.crt")).write_bytes(both)
            assert Client(f"https://127.0.0.1:{node.port}", token="right", ca=trusted).post("hello")


@pytest.mark.heavy
def test_doctor_notices_a_host_name_that_the_certificate_lacks(monkeypatch):
    def found():
        lines = run("doctor", "--json", "--no-multicast", "--node", f"https://127.0.0.1:{node.port}").stdout
        (finding,) = [line for line in map(json.loads, lines.splitlines()) if line["check"] == "https"]
        return finding["found"]

    monkeypatch.setattr("socket.gethostname", lambda: "dev.home.dev")  # No certificate can name its `dev`.
    monkeypatch.setattr("dayfly.cli.doctor.doctor.own_addresses", list)
    monkeypatch.setattr("dayfly.cli.doctor.doctor.logging_to_stderr", lambda *_: nullcontext())
    write_certificate(new_private_key(), ["dev.home.dev", "dev", "dev.local"])
    with https_node(host="0.0.0.0") as node:  # noqa: S104 - Only such a node is reached by its name.
        assert "is valid until" in found()
        monkeypatch.setattr("socket.gethostname", lambda: "pi")
        assert "does not name pi, pi.local" in found()


def test_a_watch_tells_of_a_certificate_that_prolongs_an_outage():
    def wait_for_reports(count):
        wait_until(lambda: watch.next(0) is None and len(said) >= count, f"report {count} has come")

    said = []
    write_certificate(new_private_key())
    shutil.copy("https.crt", "trusted.crt")
    with https_node("--write-token", "right") as node:
        urls = [f"https://127.0.0.1:{port}" for port in (node.port, free_port())]
        with Client(*urls, token="right", ca=Path("trusted.crt")).watch(wait_for_node=True) as watch:
            watch.report = said.append
            node.kill()
            wait_for_reports(1)
            write_certificate(new_private_key())
            node.start()
            wait_for_reports(2)
            Path("https.crt").replace("trusted.crt")
            wait_for_reports(3)
            node.kill()
            wait_for_reports(4)
    outage, refusal, recovery, next_outage = said
    assert outage == next_outage == f"no node answers at {', '.join(urls)}; trying again"
    assert f"the certificate of {urls[0]} is not trusted" in refusal
    assert recovery == f"{urls[0]} answers again"
