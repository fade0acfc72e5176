"""The text format of signing keys, one to a line:

dayfly-hmac1:SECRET              one secret for all nodes and clients
dayfly-publisher1:NAME:SECRET    one publisher's private key
dayfly-public1:NAME:KEY          the same publisher's public key, for the list that nodes have
"""

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from dataclasses import dataclass, field

# The length of an Ed25519 key, and the least that RFC 2104 recommends for an HMAC secret.
VALUE_BYTES = 32

KEYS_MAX = 1_000

# Enough for `KEYS_MAX` keys with the longest names, each with a comment.
KEY_FILE_BYTES_MAX = 256 * 1024

# SECRET and KEY are 32 bytes in base64url without padding (RFC 4648, section 5). A private key is a seed (RFC
# 8032).
HMAC, PUBLISHER, PUBLIC = "dayfly-hmac1", "dayfly-publisher1", "dayfly-public1"

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_BASE64URL = re.compile(r"[A-Za-z0-9_-]{43}")


@dataclass(frozen=True, slots=True)
class Key:
    """A key that signs or verifies records.

    `kind` is `HMAC`, `PUBLISHER` or `PUBLIC`. `name` is the publisher's, and empty for an HMAC secret.
    """

    kind: str
    name: str
    value: bytes = field(repr=False)

    @property
    def line(self) -> str:
        """The key as a key file has it."""
        text = urlsafe_b64encode(self.value).rstrip(b"=").decode()
        return ":".join([self.kind, self.name, text] if self.name else [self.kind, text])


def parse_keys(text: str, *kinds: str) -> list[Key]:
    """Return the keys of a key file in order, without duplicates. Only `kinds` are allowed.

    Raises ValueError if there is no key or a line is wrong.
    """
    keys: dict[Key, None] = {}
    for number, line in enumerate(text.splitlines(), 1):
        line = line.strip()
        if line and not line.startswith("#"):
            # Errors never quote the line, which may be a secret in the wrong file.
            keys[_parse_key(line, number, kinds)] = None
        if len(keys) > KEYS_MAX:
            raise ValueError(f"there are more than {KEYS_MAX} keys")
    if not keys:
        raise ValueError(f"the file contains no key; a key begins with {' or '.join(kinds)}")
    return list(keys)


def publisher_name(text: str) -> str:
    """Return `text` if it is a valid name, else raise ValueError."""
    if not _NAME.fullmatch(text):
        raise ValueError(
            "a publisher's name has 1 to 64 ASCII letters, digits, dots, dashes and underscores, "
            "and begins with a letter or digit"
        )
    return text


def _parse_key(line: str, number: int, kinds: tuple[str, ...]) -> Key:
    kind, _, rest = line.partition(":")
    if kind not in kinds:
        named = f"a {kind} key" if kind in (HMAC, PUBLISHER, PUBLIC) else "no key"
        raise ValueError(f"line {number} is {named}; it must begin with {' or '.join(kinds)}")
    name, _, text = rest.rpartition(":")
    if (name == "") != (kind == HMAC) or (name and not _NAME.fullmatch(name)):
        due = f"{kind}:KEY" if kind == HMAC else f"{kind}:NAME:KEY"
        raise ValueError(f"line {number} has too many or too few parts; write the key as {due}")
    if not _BASE64URL.fullmatch(text):
        raise ValueError(
            f"line {number} does not end with a valid key, which has 43 characters; copy the key again"
        )
    value = urlsafe_b64decode(text + "=")
    key = Key(kind, name, value)
    if key.line != line:  # The last two bits of the 43 characters do not belong to the key and must be zero.
        raise ValueError(
            f"line {number} ends with a damaged key: its last character is wrong; copy the key again"
        )
    return key


def signed_bytes(id: str, raw: str, label: str = "") -> bytes:
    """Return the bytes of a record that are signed. In a shell, `printf 'dayfly-record-1\\n%s\\n%s' ID TEXT`
    prints them. If there is a label, it is `printf 'dayfly-record-2\\n%s\\n%s\\n%s' ID LABEL TEXT`.

    Raises ValueError for a lone surrogate.
    """
    # The time stamp is not signed. Ids contain no line breaks and labels no empty lines, so two different
    # records never have the same bytes.
    if label:
        return b"\n".join((b"dayfly-record-2", id.encode(), label.encode(), raw.encode()))
    return b"dayfly-record-1\n" + id.encode() + b"\n" + raw.encode()
