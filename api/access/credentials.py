"""The secrets from a node's flags, and how a client sends a secret."""

import binascii
import hmac
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256

from api.access.grant import EVERYTHING, READING, Grant

Headers = Sequence[tuple[bytes, bytes]]


# Digests have one length, so the time of a comparison does not even leak the length of a secret.
@dataclass(frozen=True, slots=True)
class Credentials:
    """The accepted secrets, as SHA-256 digests; None if not set. `private` protects both directions."""

    user: str = ""
    password: bytes | None = None
    write_token: bytes | None = None
    read_token: bytes | None = None
    admin_token: bytes | None = None
    private: bool = False

    @property
    def protect_writing(self) -> bool:
        return self.private or self.password is not None or self.write_token is not None

    @property
    def protect_reading(self) -> bool:
        return self.private or self.read_token is not None

    @property
    def challenge(self) -> str:
        """The value of WWW-Authenticate (RFC 9110 section 11.6.1)."""
        basic = 'Basic realm="dayfly", charset="UTF-8"'
        if self.private or self.write_token is not None or self.read_token is not None:
            return f'{basic}, Bearer realm="dayfly"'
        return basic

    def right_of(self, authorization: bytes) -> Grant | None:
        """Return what an Authorization header allows, or None if its password or token is wrong."""
        scheme, _, given = authorization.strip().partition(b" ")
        if scheme.lower() not in (b"basic", b"bearer"):
            return None
        # Home Assistant sends a user and password as a token (`api/apps/ntfy/account.py`).
        user, password = _split_basic(given.strip())
        token = given.strip() if scheme.lower() == b"bearer" else b""
        # Always compare with all secrets, so that the timing leaks nothing.
        is_user = _same(user, sha256(self.user.encode()).digest()) & _same(password, self.password)
        # Browsers, `curl -u` and the ntfy app can send a token only as a password, with any user name.
        in_basic = _basic_token(given.strip())
        may_write = is_user | _same(token, self.write_token) | _same(in_basic, self.write_token)
        may_read = _same(token, self.read_token) | _same(in_basic, self.read_token)
        if may_write or may_read:
            return EVERYTHING if may_write else READING
        return EVERYTHING if _same(token or in_basic, self.admin_token) else None

    def is_admin(self, headers: Headers) -> bool:
        given = [value.split() for name, value in headers if name == b"authorization"]
        if len(given) != 1 or len(given[0]) != 2:
            return False
        scheme, secret = given[0][0].lower(), given[0][1]
        token = b""
        if scheme == b"bearer":
            token = secret
        elif scheme == b"basic":
            token = _basic_token(secret)
        return _same(token, self.admin_token)


def secret_in(authorization: bytes) -> bytes:
    """Return the token of the scheme Bearer or Basic; empty for any other scheme."""
    if authorization.startswith(b"Bearer "):
        return authorization[7:].strip()
    scheme, _, given = authorization.strip().partition(b" ")
    scheme = scheme.lower()
    if scheme == b"bearer":
        return given.strip()
    return _basic_token(given.strip()) if scheme == b"basic" else b""


def _basic_token(given: bytes) -> bytes:
    """Return the password, or the user if there is none, as `http://TOKEN@HOST` sends it."""
    user, password = _split_basic(given)
    return password or user


def _split_basic(given: bytes) -> tuple[bytes, bytes]:
    """Return user and password (RFC 7617), both empty if malformed."""
    try:
        user, _, password = binascii.a2b_base64(given, strict_mode=True).partition(b":")
    except binascii.Error:
        return b"", b""
    return user, password.strip(b" ")  # as the node does with its own secrets


def _same(given: bytes, digest: bytes | None) -> bool:
    return digest is not None and hmac.compare_digest(sha256(given).digest(), digest)
