"""The findings on the certificate that a node shows to its clients."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from cryptography import x509

from dayfly.cli.doctor.finding import Finding
from node.settings.self_signed import MALFORMED, expiry_of, is_ours, valid_hosts


def certificate_findings(der: bytes, addresses: Sequence[str], wall_ms: int) -> Iterator[Finding]:
    """Yield the findings on the node's HTTPS certificate.

    `addresses` are the addresses and names at which clients reach the node.
    Only a set-up's certificate must name them.
    """
    try:
        certificate = x509.load_der_x509_certificate(der)
        ours = is_ours(certificate)
        hosts = valid_hosts(certificate)
    except MALFORMED:
        yield Finding("https", "warning", "the certificate could not be checked", "try the node with curl")
        return
    renew = "run `dayfly init --certificate` on the node's machine" if ours else "renew it where you got it"
    fix = f"{renew}, then `dayfly reload`"
    start = certificate.not_valid_before_utc
    end = certificate.not_valid_after_utc
    now = datetime.fromtimestamp(wall_ms / 1000, UTC)
    missing = [address for address in addresses if ours and address not in hosts]
    if now > end:
        yield Finding("https", "bad", f"the certificate expired on {end:%Y-%m-%d}", fix)
    elif now < start:
        found = f"the certificate is not valid before {start:%Y-%m-%d}"
        yield Finding("https", "bad", found, f"check the clock, or {fix}")
    elif wall_ms >= expiry_of(certificate).warn_ms:
        yield Finding("https", "warning", f"the certificate expires on {end:%Y-%m-%d}", fix)
    elif not missing:
        yield Finding("https", "good", f"the certificate is valid until {end:%Y-%m-%d}")
    if missing:
        found = f"the certificate does not name {', '.join(missing)}, so curl and phones refuse it there"
        yield Finding("https", "warning", found, fix)
