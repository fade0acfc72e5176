"""Every node derives the same certificate authority from the cluster key, and issues itself a certificate.

The authority's name depends only on the key, and its private key also on the cluster name. So OpenSSL reports
a bad signature for another cluster name, and an unknown issuer for another key. With key identifiers in the
certificates, it would report an unknown issuer for both.
"""

from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey

ENTROPY_BYTES = 64

# Both before and after issue, so that a peer with a wrong clock gets as far as the clearer refusal in
# cluster/protocol/compatibility.py.
VALIDITY_MS = 24 * 3600 * 1000

RENEW_MS = VALIDITY_MS // 2

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_AUTHORITY_FROM = datetime(2000, 1, 1, tzinfo=UTC)
# Means "no end" (RFC 5280, 4.1.2.5).
_AUTHORITY_UNTIL = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)


class Authority:
    """The certificate authority that a cluster key stands for.

    `certificate` is the authority's own, in DER.
    """

    def __init__(self, key: ClusterKey, cluster: str) -> None:
        self.fingerprint = key.fingerprint
        self.name = f"dayfly key {self.fingerprint}"
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self.name)])
        self._private_key = Ed25519PrivateKey.from_private_bytes(key.derive("authority", cluster))
        serial = int.from_bytes(key.derive("authority serial number", cluster, 16)) | 1
        certificate = (
            x509.CertificateBuilder()
            .subject_name(self._name)
            .issuer_name(self._name)
            .public_key(self._private_key.public_key())
            .serial_number(serial)
            .not_valid_before(_AUTHORITY_FROM)
            .not_valid_after(_AUTHORITY_UNTIL)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_usage(signs_certificates=True), critical=True)
            .sign(self._private_key, None)  # Ed25519 signatures are deterministic (RFC 8032)
        )
        self.certificate = certificate.public_bytes(Encoding.DER)

    def issue(self, wall_ms: int, entropy: bytes) -> tuple[bytes, bytes]:
        """Return a node's certificate and private key in PEM. `entropy` must be secret and fresh."""
        assert len(entropy) == ENTROPY_BYTES
        private_key = Ed25519PrivateKey.from_private_bytes(entropy[:SECRET_BYTES])
        now, validity = _EPOCH + timedelta(milliseconds=wall_ms), timedelta(milliseconds=VALIDITY_MS)
        certificate = (
            x509.CertificateBuilder()
            .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "dayfly node")]))
            .issuer_name(self._name)
            .public_key(private_key.public_key())
            .serial_number(int.from_bytes(entropy[SECRET_BYTES : SECRET_BYTES + 16]) | 1)
            .not_valid_before(now - validity)
            .not_valid_after(now + validity)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs_certificates=False), critical=True)
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
                critical=False,
            )
            .sign(self._private_key, None)
        )
        key_pem = private_key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        return certificate.public_bytes(Encoding.PEM), key_pem


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
