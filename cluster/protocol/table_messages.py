"""The messages of the two replicated tables. `messages.py` has the rules for all messages.

Both tables have the same five messages. Each has types of its own, so that a node without the registry skips
that table's messages.
"""

from typing import Annotated

import msgspec
from msgspec import Meta

from cluster.protocol.fields import DIGEST_BYTES, ContentHash, Count, NodeId, Text, WallMs, Word

BUCKETS, HASH_BYTES = 64, 8
BucketHashes = Annotated[bytes, Meta(max_length=BUCKETS * HASH_BYTES)]

POLL_KEYS_MAX = 1_024


class TableHash(msgspec.Struct, frozen=True, array_like=True):
    """The hash of the sender's table. A receiver with another one answers `TableWant`."""

    hash: Annotated[bytes, Meta(min_length=HASH_BYTES, max_length=HASH_BYTES)]


class TableWant(msgspec.Struct, frozen=True, array_like=True):
    """Request the entries of the buckets whose hashes differ from these."""

    hashes: BucketHashes


class TablePoll(msgspec.Struct, frozen=True, array_like=True):
    """Ask every node to answer once it holds some entries. Each table names them in its own way."""

    origin: NodeId
    number: Count


# In one list of an answer: at most 270 kB.
NAMED_MAX = 256


class NamedNode(msgspec.Struct, frozen=True, array_like=True):
    id: NodeId
    name: Text


_Named = Annotated[list[NamedNode], Meta(max_length=NAMED_MAX)]


class TableAnswer(msgspec.Struct, frozen=True, array_like=True):
    """`node` holds the entries of a `TablePoll`."""

    origin: NodeId
    number: Count
    node: NodeId
    name: Text
    state: Word  # `saved`, `memory` without a data directory, or `failed` if it could not save them
    access: Count  # see `Hello.access`
    relayed: Count = 0  # how often; ends a loop
    linked: _Named = []  # the peers of `node`
    lost: _Named = []  # the nodes that it has seen vanish without a goodbye


# --- tokens ---------------------------------------------------------------------------------------------

Prefixes = Annotated[tuple[str, ...], Meta(max_length=32)]


class WireEntry(msgspec.Struct, frozen=True, array_like=True):
    """A `cluster.tokens.entry.Entry` on the wire.

    A new field needs a new feature: a node that dropped it would allow more than was meant.
    """

    key: ContentHash
    name: str
    read: Prefixes
    post: Prefixes
    retract: Prefixes
    encode: bool
    expires_ms: WallMs | None
    created_ms: WallMs
    added_on: str
    password_hash: str
    anonymous: bool
    revoked: bool


# At most 300 kB, and about 2 ms of work.
TOKEN_ENTRIES_MAX = 128


class TokenEntries(msgspec.Struct, frozen=True, array_like=True):
    """Entries to merge. Without `more`, the receiver now has all that the sender has."""

    entries: Annotated[list[WireEntry], Meta(max_length=TOKEN_ENTRIES_MAX)]
    more: bool


class TokenHash(TableHash, frozen=True):
    pass


class TokenWant(TableWant, frozen=True):
    pass


class TokenPoll(TablePoll, frozen=True):
    """Names the entries by their keys. They must be held as revoked if `revoked`."""

    keys: Annotated[bytes, Meta(max_length=POLL_KEYS_MAX * DIGEST_BYTES)]
    revoked: bool


class TokenAnswer(TableAnswer, frozen=True):
    pass


TokenMessage = TokenEntries | TokenHash | TokenWant | TokenPoll | TokenAnswer

# --- the registry ---------------------------------------------------------------------------------------

VALUE_BYTES_MAX = 8 * 1024
# At most 700 kB, which fits a frame.
REGISTRY_ENTRIES_MAX = 64

RegistryKey = Annotated[str, Meta(min_length=1, max_length=512)]


class RegistryEntry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry of the registry. `key` is `KIND/NAME`. `value` is a JSON object, or empty in a tombstone."""

    key: RegistryKey
    version: Count
    value: Annotated[bytes, Meta(max_length=VALUE_BYTES_MAX)]


class RegistryEntries(msgspec.Struct, frozen=True, array_like=True):
    """Entries of the registry, sent like `TokenEntries`."""

    entries: Annotated[list[RegistryEntry], Meta(max_length=REGISTRY_ENTRIES_MAX)]
    more: bool


class RegistryHash(TableHash, frozen=True):
    pass


class RegistryWant(TableWant, frozen=True):
    pass


class KeyVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    key: RegistryKey
    version: Count


class RegistryPoll(TablePoll, frozen=True):
    """Asks which nodes hold some entries of the registry.

    Each key must be held at this version or a later one.
    """

    wanted: Annotated[list[KeyVersion], Meta(max_length=REGISTRY_ENTRIES_MAX)]


class RegistryAnswer(TableAnswer, frozen=True):
    pass


RegistryMessage = RegistryEntries | RegistryHash | RegistryWant | RegistryPoll | RegistryAnswer
TableMessage = TokenMessage | RegistryMessage
