"""Read the keys that sign records, and the public keys that check signatures. Make new keys.

The cluster keys, which encrypt connections between nodes, are in node/settings/key_files.py.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from node.settings.key_files import KeyFileError, read_key_text
from validator import Md5Signature, SignatureValidator
from validator.signing_keys import (
    HMAC,
    KEY_FILE_BYTES_MAX,
    PUBLIC,
    PUBLISHER,
    VALUE_BYTES,
    Key,
    parse_keys,
    signed_bytes,
)


def read_signature(name: str, path: Path | None) -> SignatureValidator:
    """Return an object that checks the signatures of records.

    Args:
        name: the method, which the user chooses with `--validator`.
        path: the file with the keys (`--validator-key-file`); None for a method without keys.

    Raises:
        KeyFileError: the key file cannot be used.
    """
    if name == "md5" or path is None:
        return Md5Signature()
    if name == "hmac-sha256":
        from validator.hmac_sha256 import HmacSignature

        return HmacSignature([key.value for key in read_keys(path, HMAC)])
    from validator.ed25519 import Ed25519Signature

    return Ed25519Signature(read_keys(path, PUBLIC))


@dataclass(frozen=True, slots=True)
class ClientSigner:
    """Signs records before a client posts them. The ids of these records must begin with the text `prefix`.

    `sign` takes the id, the text and the encoded attributes of a record, and returns the signature.
    """

    prefix: str
    sign: Callable[[str, str, str], str]


def read_signer(path: Path) -> ClientSigner:
    """Return an object that signs records with the first secret key in this file.

    Raises KeyFileError if the file cannot be used.
    """
    key = read_keys(path, HMAC, PUBLISHER)[0]
    if key.kind == HMAC:
        from validator.hmac_sha256 import hmac_hex

        return ClientSigner("", lambda id, raw, label: hmac_hex(key.value, signed_bytes(id, raw, label)))
    from validator.ed25519 import ed25519_hex

    return ClientSigner(
        f"{key.name}/", lambda id, raw, label: ed25519_hex(key.value, signed_bytes(id, raw, label))
    )


def read_keys(path: Path, *kinds: str) -> list[Key]:
    """Read a file with keys that sign records or check signatures.

    Args:
        kinds: which kinds of keys the file may contain: `HMAC`, `PUBLISHER` or `PUBLIC`.

    Raises:
        KeyFileError: the file cannot be read, other users could open it, or it contains other things.
    """
    command = f"dayfly keygen --hmac -o {path}" if HMAC in kinds else "dayfly keygen --publisher NAME"
    text = read_key_text(path, KEY_FILE_BYTES_MAX, command, public=kinds == (PUBLIC,))
    try:
        return parse_keys(text, *kinds)
    except ValueError as error:
        raise KeyFileError(f"{path}: {error}") from None


def new_keys(publisher: str | None) -> list[Key]:
    """Create a key pair for a publisher: a private key to sign records, and a public key to check them.

    If `publisher` is None, create one secret key instead, with which all nodes and clients sign and check
    records (HMAC).
    """
    import secrets

    if publisher is None:
        return [Key(HMAC, "", secrets.token_bytes(VALUE_BYTES))]
    from validator.ed25519 import public_of

    private = Key(PUBLISHER, publisher, secrets.token_bytes(VALUE_BYTES))
    return [private, public_of(private)]
