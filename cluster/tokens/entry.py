"""One entry of the token table, and the syntax of tokens and prefixes."""

import hashlib
import re
import string
from dataclasses import dataclass, field
from random import Random

# ntfy's format, which Apprise recognises. 29 characters of 36 are 149 bits.
TOKEN_PREFIX, TOKEN_RANDOM_CHARS = "tk_", 29
_ALPHABET = string.ascii_lowercase + string.digits
_TOKEN = re.compile(f"{TOKEN_PREFIX}[a-z0-9]{{{TOKEN_RANDOM_CHARS}}}")
# Not `str.isprintable`: it depends on the version of Python, and all nodes must accept the same entries.
_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f]")

KEY_BYTES = 32
NAME_CHARS_MAX = 64
PREFIXES_MAX = 32  # for each right
# Of the name, the prefixes and the other texts of one entry, in UTF-8. It bounds the size of the table.
ENTRY_BYTES_MAX = 2_048


@dataclass(frozen=True, slots=True)
class Entry:
    """What a token may do. Raises ValueError, with a sentence for users, if it is over a limit.

    Attributes:
        key: `key_of(token)`. For an account or an anonymous entry, the key of a token that nobody is given.
        name: need not be unique.
        read, post, retract: results of `parse_prefix`. An empty tuple allows nothing, `("",)` everything.
        encode: whether its uploads may be given to ffmpeg.
        expires_ms: Unix time, or None for never.
        added_on: the name of the node.
        password_hash: of an account, in PHC format.
        anonymous: these rights belong to clients without credentials.
    """

    key: bytes = field(repr=False)
    name: str
    read: tuple[str, ...] = ()
    post: tuple[str, ...] = ()
    retract: tuple[str, ...] = ()
    encode: bool = False
    expires_ms: int | None = None
    created_ms: int = 0
    added_on: str = ""
    password_hash: str = field(default="", repr=False)
    anonymous: bool = False
    revoked: bool = False

    def __post_init__(self) -> None:
        if len(self.key) != KEY_BYTES:
            raise ValueError(f"a token's hash has {KEY_BYTES} bytes, not {len(self.key)}")
        if not 0 < len(self.name) <= NAME_CHARS_MAX or _CONTROL.search(self.name):
            raise ValueError(
                f"a token's name needs 1 to {NAME_CHARS_MAX} printable characters, not {self.name[:80]!r}"
            )
        if max(len(self.read), len(self.post), len(self.retract)) > PREFIXES_MAX:
            raise ValueError(f"a token has at most {PREFIXES_MAX} prefixes for each right; use shorter ones")
        texts = (self.name, *self.read, *self.post, *self.retract, self.added_on, self.password_hash)
        if (size := len("".join(texts).encode())) > ENTRY_BYTES_MAX:
            raise ValueError(
                f"the token's name and prefixes have {size} bytes; at most {ENTRY_BYTES_MAX} are allowed"
            )
        if not all(0 <= ms < 2**63 for ms in (self.created_ms, self.expires_ms or 0)):
            raise ValueError("the token's expiry is out of range; use a shorter time, or none")

    @property
    def is_unifiedpush(self) -> bool:
        """Whether it lets in the senders of UnifiedPush.

        That right is stored as an anonymous entry without prefixes, which no other command makes.
        """
        return self.anonymous and not (self.read or self.post or self.retract)

    def is_expired(self, wall_ms: int) -> bool:
        return self.expires_ms is not None and wall_ms >= self.expires_ms

    def is_valid(self, wall_ms: int) -> bool:
        return not self.revoked and not self.is_expired(wall_ms)


def new_token(rng: Random) -> str:
    """Return a new token. Outside tests, `rng` must be a `secrets.SystemRandom`."""
    return TOKEN_PREFIX + "".join(rng.choice(_ALPHABET) for _ in range(TOKEN_RANDOM_CHARS))


def is_token(text: str) -> bool:
    """Whether the text has the form of a named token."""
    return _TOKEN.fullmatch(text) is not None


def holds_token(text: str) -> bool:
    """Whether the text may give away a named token, even one that was copied with a slip."""
    return re.search(f"{TOKEN_PREFIX}[a-z0-9]{{16}}", text) is not None


def mask_tokens(text: str) -> str:
    """Replace each named token in the text by stars."""
    return _TOKEN.sub(lambda found: "*" * len(found[0]), text)


def key_of(token: str | bytes) -> bytes:
    return hashlib.sha256(token.encode(errors="replace") if isinstance(token, str) else token).digest()


def parse_prefix(text: str) -> str:
    """Return what ids must start with: `alerts/` as it is, `up` for `up*`, and an empty text for `*`.

    Raises ValueError for anything else, because `alerts` would also allow `alerts-secret/`.
    """
    start = text.removesuffix("*")
    if "*" in start or not start.isprintable():
        raise ValueError(f"the prefix {text!r} must be printable, and may have * only at its end")
    if start == text and not text.endswith("/"):
        fix = (
            f"write '{text}/' for that topic, or '{text}*' for all ids that start so" if text else "write '*'"
        )
        raise ValueError(f"the prefix {text!r} must end with / or *: {fix}")
    return start


def format_prefix(prefix: str) -> str:
    """Return a prefix as `parse_prefix` reads it."""
    return prefix if prefix.endswith("/") else f"{prefix}*"
