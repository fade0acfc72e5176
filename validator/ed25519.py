"""Accept only records that a known publisher has signed with Ed25519 (RFC 8032).

The id of each record begins with the name of a publisher. For example, only the publisher `alerts` can sign a
record with the id `alerts/1`.
"""

import hashlib
import re
from collections.abc import Sequence

# This import takes 70 ms, so this file is imported only where it is used.
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from validator.base import ACCEPT, Outcome, Verdict
from validator.record import Record
from validator.signing_keys import PUBLIC, Key, signed_bytes

_HEX = re.compile("[0-9a-f]{128}")

_BAD = Verdict(
    Outcome.REJECT,
    "bad-signature",
    "the signature does not match. Sign id and text with a key of the publisher at the start of the id: "
    "dayfly post --sign KEYFILE",
)
_NO_PUBLISHER = Verdict(
    Outcome.REJECT,
    "bad-id",
    "the id must begin with the name of a publisher that this node knows and a slash, such as alerts/1",
)
_UNSIGNED = Verdict(
    Outcome.REJECT,
    "unsigned",
    "the signature is missing. This cluster accepts only records that a publisher has signed: "
    "dayfly post --sign KEYFILE",
)


class Ed25519Signature:
    """Accept only records that a known publisher has signed.

    Args:
        publishers: the public keys of the known publishers.
    """

    def __init__(self, publishers: Sequence[Key]) -> None:
        # A publisher can have several keys, so that one can be replaced.
        self._keys: dict[str, list[Ed25519PublicKey]] = {}
        for key in publishers:
            self._keys.setdefault(key.name, []).append(Ed25519PublicKey.from_public_bytes(key.value))
        lines = "\n".join(sorted({key.line for key in publishers}))
        self.name = f"ed25519:{hashlib.sha256(lines.encode()).hexdigest()[:16]}"

    def sign(self, id: str, raw: str, label: str = "") -> Verdict:
        """Always return a refusal. The node cannot sign records, because it has only public keys."""
        return _UNSIGNED

    def check(self, record: Record, wall_ms: int) -> Verdict:
        """Check whether the record was signed by the publisher whose name is at the start of its id."""
        publisher, slash, rest = record.id.partition("/")
        keys = self._keys.get(publisher)
        if keys is None or not slash or not rest or "\n" in record.id:
            return _NO_PUBLISHER
        if not _HEX.fullmatch(record.signature):
            return _BAD
        signature = bytes.fromhex(record.signature)
        message = signed_bytes(record.id, record.raw, record.label)
        return ACCEPT if any(verifies(key, signature, message) for key in keys) else _BAD


def verifies(key: Ed25519PublicKey, signature: bytes, message: bytes) -> bool:
    """Return True if `signature` is a publisher's Ed25519 signature of `message`."""
    try:
        key.verify(signature, message)
    except InvalidSignature:
        return False
    return True


def ed25519_hex(seed: bytes, message: bytes) -> str:
    """Sign `message` with the private key of a publisher. Return the Ed25519 signature as 128 hex digits."""
    return Ed25519PrivateKey.from_private_bytes(seed).sign(message).hex()


def public_of(publisher: Key) -> Key:
    """Return the public key that belongs to a publisher's private key. Nodes need it to check the publisher's
    signatures."""
    private = Ed25519PrivateKey.from_private_bytes(publisher.value)
    return Key(PUBLIC, publisher.name, private.public_key().public_bytes_raw())
