"""Make HTTPS certificates for tests."""

import datetime
import ipaddress
import ssl
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

FAULTS = {
    "version 4": ("a003020102", "a003020103"),
    "ECDSA with NULL parameters": ("300a06082a8648ce3d040302", "300c06082a8648ce3d0403020500"),
    "an X.400 address": ("82096c6f63616c686f7374", "a309300704056161616161"),
    "a bit string as its name": ("0c096c6f63616c686f7374", "0309006f63616c686f7374"),
}
"""Mistakes of programs that make certificates: the right bytes, and the wrong ones."""


def make_certificate(folder: Path, name: str = "server", hosts: tuple[str, ...] = ()) -> tuple[Path, Path]:
    """Write a self-signed certificate for localhost, 127.0.0.1 and `hosts`.

    Return the paths of certificate and key.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "localhost")])
    began = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=1)
    names = [x509.DNSName("localhost"), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
    names += [x509.DNSName(host) for host in hosts]
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(began)
        .not_valid_after(began + datetime.timedelta(days=2))
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .sign(key, hashes.SHA256())
    )
    certificate_file, key_file = folder / f"{name}.pem", folder / f"{name}-key.pem"
    certificate_file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    key_file.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    key_file.chmod(0o600)
    return certificate_file, key_file


def make_malformed_certificate(folder: Path, fault: str) -> bytes:
    """Like `make_certificate`, with a fault that OpenSSL tolerates and `cryptography` does not. Return DER.

    The signature no longer matches, which only a client that verifies it would notice.
    """
    file, _ = make_certificate(folder)
    der = ssl.PEM_cert_to_DER_cert(file.read_text())
    right, wrong = map(bytes.fromhex, FAULTS[fault])
    assert right in der
    # The outer two headers have lengths of two bytes. The inner one covers the first occurrence.
    grown = len(wrong) - len(right)
    outer = int.from_bytes(der[2:4]) + grown * der.count(right)
    inner = int.from_bytes(der[6:8]) + grown
    der = der[:2] + outer.to_bytes(2) + der[4:6] + inner.to_bytes(2) + der[8:].replace(right, wrong)
    file.write_text(ssl.DER_cert_to_PEM_cert(der))
    return der
