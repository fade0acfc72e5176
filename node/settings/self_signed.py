"""The certificate that a set-up makes for its client port (docs/reference/setup.md says why)."""

import warnings
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_network
from secrets import token_hex
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from node.names.host_names import DNS_NAME
from node.settings.certificates import EXPIRY_WARNING_DAYS, Expiry

# Apple's systems refuse more than 825 days, counting both ends, even if the user trusts the certificate.
VALIDITY: Final = timedelta(days=824)

# For clients whose clock is behind.
BACKDATED: Final = timedelta(days=2)

# What `cryptography` raises when it reads a malformed certificate. OpenSSL serves many of these.
MALFORMED: Final = (
    ValueError,
    TypeError,  # for a bit string in a name
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)

_LABEL: Final = "Dayfly on"


def can_hold(host: str) -> bool:
    """Return whether a certificate can have this name or address."""
    return any(True for _ in _general_names([host]))


def held_hosts(hosts: Sequence[str]) -> list[str]:
    """Return those of `hosts` that `self_signed` puts into a certificate."""
    parents = _parents(hosts)
    return [host for host in hosts if can_hold(host) and ("." in host or host not in parents)]


def new_private_key() -> bytes:
    """Return PEM. P-256, because browsers take no Ed25519."""
    return ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def self_signed(private_key: bytes, hosts: Sequence[str], wall_ms: int) -> bytes:
    """Return PEM for localhost and `hosts`, which are names or IP addresses. Raises ValueError."""
    key = serialization.load_pem_private_key(private_key, None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("it is not an EC key")
    # A permitted name permits all names below it: `dev` would cover every site under .dev. So those are
    # excluded, unless one of them is the node's own. `held_hosts` then leaves a name without a dot out.
    parents = _parents(hosts)
    names = list(dict.fromkeys(_general_names([*held_hosts(hosts), "localhost", "127.0.0.1", "::1"])))
    below = [
        x509.DNSName(f".{n.value}") for n in names if isinstance(n, x509.DNSName) and n.value not in parents
    ]
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    # OpenSSL tries only the first trusted certificate with a given subject. So a renewal needs a subject of
    # its own, or no client could trust it beside the old one. So do two hosts of one name.
    label = f"{_LABEL} {str(names[0].value)[:40]} ({token_hex(4)})"
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, label)])
    own = [x509.IPAddress(ip_network(n.value)) if isinstance(n, x509.IPAddress) else n for n in names]
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    start = datetime.fromtimestamp(wall_ms / 1000, UTC) - BACKDATED
    return (
        x509.CertificateBuilder(
            subject, subject, key.public_key(), x509.random_serial_number(), start, start + VALIDITY
        )
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        # Phones install only authorities. The constraints keep this one from vouching for other sites.
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(x509.NameConstraints(own, below or None), critical=False)
        .add_extension(usage, critical=True)
        .add_extension(key_id, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id), critical=False)
        .sign(key, hashes.SHA256())
        .public_bytes(serialization.Encoding.PEM)
    )


def expiry_of(certificate: x509.Certificate) -> Expiry:
    """Return when a certificate ends and its warning begins. The node and `dayfly doctor` both ask here."""
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    # A certificate of 90 days is always near its end, and its issuer renews it in time.
    warn = end - min(timedelta(days=EXPIRY_WARNING_DAYS), (end - start) / 10)
    renew = "renew it where you got it"
    if is_ours(certificate):
        renew = "on that machine, run dayfly init --certificate, let the clients trust the new one"
    fix = f"{renew}, then run dayfly reload"
    return Expiry(round(warn.timestamp() * 1000), round(end.timestamp() * 1000), fix)


def read_expiry(der: bytes) -> Expiry | None:
    """Return None for a certificate that OpenSSL serves, but `cryptography` finds malformed."""
    try:
        return expiry_of(x509.load_der_x509_certificate(der))
    except MALFORMED:
        return None


def issuer_expiry(pem: bytes) -> Expiry | None:
    """Return the end of the intermediate that has issued the file's first certificate, if that is earlier.

    Its warning takes as long as the first one's. Roots do not count, because clients use their own copies.
    Nor does the rest of the chain, which may hold an expired cross-signature that clients ignore.
    """
    try:
        with warnings.catch_warnings(action="ignore"):  # Some public roots have the serial number 0.
            first, *chain = x509.load_pem_x509_certificates(pem)
        own = expiry_of(first)
        issuers = [each for each in chain if each.subject == first.issuer]
        if any(each.subject == each.issuer for each in issuers):
            return None
        end_ms = max((expiry_of(each).end_ms for each in issuers), default=own.end_ms)
    except MALFORMED:
        return None
    if end_ms >= own.end_ms:
        return None
    fix = "it is the intermediate one in --http-cert, so get a new chain, then run dayfly reload"
    return Expiry(end_ms - (own.end_ms - own.warn_ms), end_ms, fix)


def is_ours(certificate: x509.Certificate) -> bool:
    """Return whether `self_signed` has made it."""
    try:
        return certificate.issuer.rfc4514_string().startswith(f"CN={_LABEL}")
    except MALFORMED:  # The dates may still be readable, and the warning of the expiry needs only those.
        return False


def valid_hosts(certificate: x509.Certificate) -> frozenset[str]:
    """Return its names and addresses. Raises one of `MALFORMED`."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return frozenset()
    hosts = (*names.get_values_for_type(x509.DNSName), *names.get_values_for_type(x509.IPAddress))
    return frozenset(str(host).lower() for host in hosts)


def _parents(hosts: Sequence[str]) -> set[str]:
    """Return the names that have one of `hosts` as a subdomain."""
    return {host for host in (*hosts, "localhost") if any(other.endswith(f".{host}") for other in hosts)}


def _general_names(hosts: Iterable[str]) -> Iterable[x509.GeneralName]:
    for host in hosts:
        try:
            yield x509.IPAddress(ip_address(host))
        except ValueError:
            if DNS_NAME.fullmatch(host):
                yield x509.DNSName(host)
