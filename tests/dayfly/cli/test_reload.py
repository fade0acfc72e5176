"""`dayfly reload`, the administrator's token, and the files of running nodes."""

import signal
import ssl
import subprocess

import msgspec
import pytest
from cryptography import x509

from dayfly.cli.doctor.certificate import certificate_findings
from dayfly.client import NodeUnreachable
from dayfly.running.local import (
    LocalNode,
    ask_as_admin,
    nodes_folder,
    registered,
    reload_node,
    running_nodes,
    stop_node,
)
from node.http_client.connection import fingerprint_of
from node.settings.self_signed import new_private_key, read_expiry, self_signed
from node.settings.signing_keys import new_keys
from storage.data_dir import replace_file
from tests.api.nodes import lone_node
from tests.certificates import FAULTS, make_certificate, make_malformed_certificate
from tests.dayfly.cli.fake_nodes import impostor
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port, wait_until
from tests.system.durable import log_lines

WRITE, READ = "w" * 32, "r" * 32


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state"


@pytest.fixture
def reload(state):
    return lambda *arguments: dayfly("reload", *arguments, XDG_STATE_HOME=str(state))


@pytest.fixture
def keys(tmp_path):
    file = tmp_path / "cluster.key"
    assert dayfly("keygen", "-o", str(file)).code == 0
    return file


def bearer(token):
    return {"authorization": f"Bearer {token}"}


def test_reload_tells_the_real_result_and_stop_removes_the_file(keys, reload):
    with lone_node("--key-file", str(keys), "--write-token", WRITE, "--read-token", READ) as node:
        (local,) = running_nodes()
        assert (local.pid, local.url, local.path.stat().st_mode & 0o777) == (node.pid, node.url, 0o600)

        def accepted():
            return node.ask("GET", "/v1/node", **bearer(local.token)).json()["link_keys"]["accepted"]

        keys.write_text(keys.read_text() + dayfly("keygen").out)
        done = reload()
        assert (done.code, len(accepted())) == (0, 2), done.err
        assert all(fingerprint in done.out for fingerprint in accepted())
        keys.write_text("junk\n")
        done = reload()
        assert (done.code, done.out, len(accepted())) == (1, "", 2)
        assert "the old ones stay in use" in done.err
        assert str(keys) in done.err

        for path in ("/v1/admin/reload", "/v1/admin/stop", "//v1/admin/stop", "/v1/%61dmin/stop"):
            for headers in ({}, bearer(WRITE), bearer(READ), bearer("")):
                assert node.ask("POST", path, **headers).status == 401
        statuses = [node.ask("GET", "/v1/node", **bearer("wrong")).status for _ in range(12)]
        assert statuses[-1] == 429
        assert node.ask("POST", "/v1/records", "hello", **bearer(local.token)).status == 201

        stop_node(local)
        assert running_nodes() == []
        assert node.process.wait(60) == 0
        assert list(nodes_folder().iterdir()) == []
        assert local.token not in node.log.read_text() + repr(local)


def test_the_token_goes_to_no_other_program_and_loopback_gives_no_right():
    with lone_node() as node:
        assert node.ask("POST", "/v1/admin/stop").status == 401
        (local,) = running_nodes()
        for answer in (lambda _: b"<html>", lambda path: node.ask("GET", path).body):
            with impostor(answer) as (url, seen), pytest.raises(NodeUnreachable, match="not at that address"):
                reload_node(msgspec.structs.replace(local, url=url))
            assert len(seen) == 1
            assert local.token not in seen[0]
        node.signal(signal.SIGKILL)
        node.process.wait(60)
        assert local.path.exists()
        assert running_nodes() == []
        assert not local.path.exists()


@pytest.mark.heavy
def test_several_nodes_are_listed_and_node_chooses(keys, reload):
    with (
        lone_node("--name", "ash", "--key-file", str(keys)) as ash,
        lone_node("--name", "elm") as elm,
    ):
        done = reload()
        assert done.code == 2
        assert f"ash (pid {ash.pid}, {ash.url})\n  elm (pid {elm.pid}, {elm.url})" in done.err
        done = reload("--node", "elm")
        assert done.code == 1
        assert "no --key-file" in done.err
        assert reload("--node", "oak").code == 3
        # As a node in another network namespace appears: running, with the same URL and another token.
        with registered(LocalNode(1, "twin", "twin", 1, ash.url, "other")):
            for wanted in ("ash", str(ash.pid), str(ash.port), ash.url, f"localhost:{ash.port}"):
                assert reload("--node", wanted).out.startswith("ash: keys reloaded")
            done = reload("--node", "twin")
            assert done.code == 3
            assert "network namespace" in done.err


@pytest.mark.heavy
def test_a_node_that_cannot_write_its_file_warns_and_writes_it_later(state, keys, reload):
    state.write_text("not a folder")
    with lone_node("--key-file", str(keys)) as node:
        node.wait_logged("will not find this node")
        (line,) = log_lines(node, "local commands will not find this node")
        assert line["level"] == "warning"
        done = reload()
        assert done.code == 3
        assert "kill -HUP" in done.err
        state.unlink()
        wait_until(running_nodes, "the file is written")
        assert reload().code == 0


def test_https_trusts_exactly_the_certificate_of_the_node(tmp_path, keys, reload):
    pem = tmp_path / "node.pem"
    make = f"openssl req -x509 -newkey ed25519 -nodes -subj /CN=example.org -keyout {pem} -out {pem}"
    subprocess.run(make.split(), check=True, capture_output=True)
    pem.chmod(0o600)
    with lone_node("--key-file", str(keys), "--http-cert", str(pem), tls=True):
        pem.unlink()
        done = reload()
        assert (done.code, f"{pem} not found" in done.err) == (1, True)
        (local,) = running_nodes()
        with pytest.raises(NodeUnreachable, match="not at that address"):
            reload_node(msgspec.structs.replace(local, certificate="AAAA"))


def test_reload_serves_a_new_certificate_and_keeps_the_old_one_if_the_new_one_is_unusable(tmp_path, reload):
    def served():
        return {ssl.get_server_certificate(("127.0.0.1", port)) for port in (node.port, redis)}

    def assert_refused(cause):
        done = reload()
        assert (done.code, cause in done.err, served()) == (1, True, {old}), done.err

    certificate, key = make_certificate(tmp_path)
    old, redis = certificate.read_text(), free_port()
    files = ("--http-cert", str(certificate), "--http-key", str(key))
    with lone_node(*files, "--redis", str(redis), "--public-url", "https://a.test", tls=True) as node:
        assert "the certificate is unchanged" in reload().out
        key.write_bytes(private_key := new_private_key())
        assert_refused("does not belong")
        certificate.write_bytes(self_signed(private_key, [], wall_ms=10**12))
        assert_refused("expired on 2003-")
        certificate.write_bytes(self_signed(private_key, [], wall_ms=4 * 10**12))
        assert_refused("is not valid before 2096-")

        make_certificate(tmp_path, hosts=("a.test",))
        done, new = reload(), certificate.read_text()
        assert (done.code, served()) == (0, {new}), done.err
        fingerprint = fingerprint_of(ssl.PEM_cert_to_DER_cert(new))
        assert fingerprint in done.out
        (local,) = running_nodes()
        assert fingerprint in str(ask_as_admin(local, "GET", "/v1/phone", dict))


def is_parsed(der):
    """Ask the installed `cryptography`, because version 48 still tolerates the NULL parameters."""
    try:
        x509.load_der_x509_certificate(der)
    except ValueError, x509.InvalidVersion:
        return False
    return True


@pytest.mark.filterwarnings("ignore:The parsed certificate contains a NULL parameter")
def test_reload_serves_a_malformed_certificate_as_a_start_does(tmp_path, reload):
    def served():
        return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(("127.0.0.1", node.port)))

    certificate, key = make_certificate(tmp_path)
    files = ("--http-cert", str(certificate), "--http-key", str(key))
    with lone_node(*files, "--public-url", "https://a.test", tls=True) as node:
        for fault in FAULTS:
            der = make_malformed_certificate(tmp_path, fault)
            node.process.send_signal(signal.SIGHUP)
            wait_until(lambda der=der: served() == der, f"it serves {fault}")

            der = make_malformed_certificate(tmp_path, fault)
            done = reload()
            assert (done.code, served()) == (0, der), done.err
            has_dates = is_parsed(der)
            assert ("cannot read its dates" not in done.out) == has_dates
            assert (read_expiry(der) is not None) == has_dates  # The node's health check calls this.
            (local,) = running_nodes()
            assert ask_as_admin(local, "GET", "/v1/phone", dict)["codes"]
            (finding,) = certificate_findings(der, [], wall_ms=0)
            is_checked = has_dates and fault != "an X.400 address"
            assert ("is not valid before" if is_checked else "could not be checked") in finding.found


def fail_unexpectedly(*_):
    raise KeyError("a bug")


def test_an_unexpected_error_in_a_reload_is_reported_and_changes_nothing(tmp_path, keys, reload):
    certificate, key = make_certificate(tmp_path)
    old = certificate.read_text()
    flags = ("--http-cert", str(certificate), "--http-key", str(key), "--key-file", str(keys))
    with cluster() as c:
        c.constants["dayfly.running.certificate.fingerprint_of"] = fail_unexpectedly
        node = c.add(*flags)
        wait_until(running_nodes, "the node is up")
        make_certificate(tmp_path)
        node.process.send_signal(signal.SIGHUP)
        wait_until(lambda: "fail_unexpectedly" in node.log.read_text(), "the log has the traceback")
        done = reload()
        assert done.code == 1
        assert "the old ones stay in use: an internal error, KeyError('a bug'); keys reloaded" in done.err
        assert ssl.get_server_certificate(("127.0.0.1", node.port)) == old


def test_a_changed_list_of_publishers_needs_a_restart(tmp_path, keys, reload):
    (_, first), (colleague, second) = new_keys("news"), new_keys("news")
    listed = tmp_path / "publishers"
    replace_file(listed, f"{first.line}\n".encode())
    replace_file(tmp_path / "colleague.key", colleague.line.encode())
    with lone_node(
        "--key-file", str(keys), "--validator", "ed25519", "--validator-key-file", str(listed)
    ) as node:
        listed.write_text(f"# A comment changes nothing.\n{first.line}\n")
        assert reload().code == 0
        listed.write_text(f"{first.line}\n{second.line}\n")
        done = reload()
        assert (done.code, "needs a restart" in done.err) == (1, True), done.err
        refused = dayfly("post", "--sign", str(tmp_path / "colleague.key"), "hello", "--node", node.url)
        assert "its key is not on the list" in refused.err
