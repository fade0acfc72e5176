"""The token table and its merge rule: a union in which `revoked` wins (a two-phase set).

Of two entries with one key, the greater in (revoked, digest) stays. That is a total order, so the merge is
commutative, associative and idempotent, and needs no clock.
"""

from collections.abc import Container

import msgspec

from cluster.protocol.codec import split_digests
from cluster.protocol.messages import TOKENS_FEATURE, Hello
from cluster.protocol.table_messages import TokenAnswer, TokenHash, TokenPoll, TokenWant, WireEntry
from cluster.tables.table import Table
from cluster.tokens.entry import Entry

# From here on a node refuses to add. Revoked entries count, because they stay for ever.
ENTRIES_MAX = 16_384
# From here on it ignores new keys from peers. The margin is for additions on several nodes at once.
MERGED_MAX = ENTRIES_MAX + 4_096


def to_wire(entry: Entry) -> WireEntry:
    return WireEntry(*(getattr(entry, field) for field in WireEntry.__struct_fields__))


class TokenTable(Table[Entry]):
    """The replicated table of tokens.

    `local` has the keys that hold on this node only. Even a full table takes their revocations.
    """

    feature = TOKENS_FEATURE
    hash_message = TokenHash
    want_message = TokenWant
    answer_message = TokenAnswer
    local: Container[bytes] = ()

    def bucket_of(self, key: bytes) -> int:
        return key[0]

    def supersedes(self, new: Entry, held: Entry) -> bool:
        return new != held and (new.revoked, self.digest_of(new)) > (held.revoked, self.digest_of(held))

    def has_room(self, new: Entry, held: Entry | None) -> bool:
        # Ignoring a revocation is safe here: the table never shrinks, so it will not take the token.
        return held is not None or len(self) < MERGED_MAX or (new.revoked and new.key in self.local)

    def to_wire(self, entry: Entry) -> WireEntry:
        return to_wire(entry)

    def from_wire(self, wire: WireEntry) -> Entry:
        return Entry(**msgspec.structs.asdict(wire))

    def hashes_in(self, hello: Hello) -> bytes:
        return hello.tokens

    def wanted_by(self, poll: TokenPoll) -> list[tuple[bytes, bool]]:
        return [(key, poll.revoked) for key in split_digests(poll.keys)]

    def holds(self, wanted: tuple[bytes, bool]) -> bool:
        key, revoked = wanted
        return (held := self.get(key)) is not None and held.revoked >= revoked
