"""The warning of an intermediate certificate that ends before the node's own."""

import ssl
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPSConnection

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from node.http_client.connection import unverified_context
from node.settings.self_signed import issuer_expiry
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.processes import wait_until

KEY = ec.generate_private_key(ec.SECP256R1())
NOW = datetime.now(UTC)


def pem(subject, issuer, days_left, serial=None):
    certificate = (
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={subject}"))
        .issuer_name(x509.Name.from_rfc4514_string(f"CN={issuer}"))
        .public_key(KEY.public_key())
        .serial_number(serial or x509.random_serial_number())
        .not_valid_before(NOW - timedelta(days=100))
        .not_valid_after(NOW + timedelta(days=days_left))
        .sign(KEY, hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM)


LEAF = pem("localhost", "office", 200)  # Its warning takes 30 days.


@pytest.mark.parametrize(
    ("chain", "days"),
    [
        ([("office", "root", 50)], (20, 50)),
        ([("office", "root", 300)], None),
        ([("office", "root", -1), ("office", "root", 300)], None),
        ([("office", "root", 300), ("root", "old root", -1)], None),
        ([("office", "office", -1)], None),
        ([("office", "old root", -1), ("office", "office", 300)], None),
        ([], None),
    ],
    ids=["earlier", "later", "renewed", "cross-signed root", "root", "both forms of a root", "no chain"],
)
def test_only_an_issuer_that_clients_need_counts(chain, days):
    expiry = issuer_expiry(LEAF + b"".join(pem(*each) for each in chain))
    assert (expiry and tuple(round((ms / 1000 - NOW.timestamp()) / 86_400) for ms in expiry[:2])) == days


def test_a_root_with_the_serial_number_0_is_read_silently(recwarn):
    der = ssl.PEM_cert_to_DER_cert(pem("root", "root", 300, serial=1).decode())
    version = bytes.fromhex("a003020102")  # The serial number follows it.
    assert version + b"\2\1\1" in der
    root = ssl.DER_cert_to_PEM_cert(der.replace(version + b"\2\1\1", version + b"\2\1\0"))
    assert issuer_expiry(LEAF + pem("office", "root", 50) + root.encode())
    assert not recwarn.list


def test_a_node_warns_of_its_intermediate_until_the_chain_is_renewed(tmp_path, monkeypatch):
    file, state = tmp_path / "all.pem", str(tmp_path / "state")
    monkeypatch.setenv("XDG_STATE_HOME", state)
    key = KEY.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    file.touch(0o600)
    file.write_bytes(key + LEAF + pem("office", "root", 3))

    def is_warned():
        connection = HTTPSConnection("127.0.0.1", node.port, timeout=30, context=unverified_context())
        with closing(connection):
            connection.request("GET", "/v1/status")
            return b"intermediate" in connection.getresponse().read()

    with lone_node("--http-cert", str(file), tls=True) as node:
        wait_until(is_warned, "the warning")
        file.write_bytes(key + LEAF + pem("office", "root", 300))
        assert dayfly("reload", XDG_STATE_HOME=state).code == 0
        wait_until(lambda: not is_warned(), "the end of the warning")
