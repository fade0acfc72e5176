"""The keys and JWTs of a NATS operator, an account with JetStream, and its users."""

import json
from base64 import b32encode, urlsafe_b64encode
from binascii import crc_hqx

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

CREDS = """-----BEGIN NATS USER JWT-----
{jwt}
------END NATS USER JWT------

************************* IMPORTANT *************************
Keep this seed secret.

-----BEGIN USER NKEY SEED-----
{seed}
------END USER NKEY SEED------

*************************************************************
"""


class Key:
    """An NKey. `kind` is operator, account or user, and gives the public key its first letter."""

    def __init__(self, kind):
        self._kind = kind
        self._key = Ed25519PrivateKey.generate()
        letter = ord(kind[0]) - ord("a")
        self.public = _nkey(bytes([letter << 3]) + self._key.public_key().public_bytes_raw())
        seed_letters = (ord("s") - ord("a")) << 11 | letter << 6
        self.seed = _nkey(seed_letters.to_bytes(2) + self._key.private_bytes_raw())

    def sign(self, text):
        return _base64(self._key.sign(text.encode()))

    def jwt(self, issuer, **claims):
        claims |= {"type": self._kind, "version": 2}
        header = {"typ": "JWT", "alg": "ed25519-nkey"}
        body = {"iat": 1, "iss": issuer.public, "sub": self.public, "nats": claims}
        text = ".".join(_base64(json.dumps(part).encode()) for part in (header, body))
        return f"{text}.{issuer.sign(text)}"


def operator_with(user):
    """Return a server's configuration, and the JWT with which this user logs in there."""
    operator, system, account = map(Key, ("operator", "account", "account"))
    unlimited = dict.fromkeys(("subs", "data", "payload"), -1)
    limits = unlimited | dict.fromkeys(("conn", "disk_storage", "streams", "consumer"), -1)
    config = {
        "operator": operator.jwt(operator),
        "system_account": system.public,
        "resolver": "MEMORY",
        "resolver_preload": {
            system.public: system.jwt(operator),
            account.public: account.jwt(operator, limits=limits),
        },
    }
    return json.dumps(config, indent=1), user.jwt(account, **unlimited)


def _nkey(data):
    return b32encode(data + crc_hqx(data, 0).to_bytes(2, "little")).decode().rstrip("=")


def _base64(data):
    return urlsafe_b64encode(data).decode().rstrip("=")
