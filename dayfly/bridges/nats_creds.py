"""Read a `.creds` file of NATS: a user's JWT, and the seed of the key with which the user signs in.

nats-py reads such files only with two more packages, but the key is plain Ed25519.
"""

import re
from base64 import b32decode, b64encode
from pathlib import Path
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.inputs.text import decode
from node.settings.key_files import open_secret
from node.settings.values import path, secret_text

_FILE_BYTES_MAX: Final = 1024 * 1024

_START: Final = re.compile(r"\s*-+BEGIN NATS USER JWT")
_JWT: Final = re.compile(r"BEGIN NATS USER JWT-+\s+([-\w.=]+)\s+-+END", re.ASCII)
_SEED: Final = re.compile(r"BEGIN USER NKEY SEED-+\s+(SU[A-Z2-7]{56})\b")


class Creds(NamedTuple):
    jwt: str
    key: Ed25519PrivateKey

    def sign(self, nonce: str) -> bytes:
        return b64encode(self.key.sign(nonce.encode()))


def read_secret(text: str) -> str | Creds:
    """Return the password, token or credentials in a text, or in `file:PATH`. Raises ValueError."""
    if _START.match(text):
        return _parse(text)
    first_line = secret_text(text, keep_spaces=True)
    if not _START.match(first_line):
        return first_line
    with open_secret(path(text.removeprefix("file:")) or Path()) as file:
        return _parse(decode(file.read(_FILE_BYTES_MAX)))


def _parse(text: str) -> Creds:
    jwt = _JWT.search(text)
    seed = _SEED.search(text)
    if jwt is None or seed is None:
        raise ValueError("the .creds file is incomplete; it needs the JWT and the seed, each on one line")
    # Two bytes for the kind of key come first, and a checksum of two bytes last.
    key = b32decode(seed[1] + "======")[2:-2]
    return Creds(jwt[1], Ed25519PrivateKey.from_private_bytes(key))
