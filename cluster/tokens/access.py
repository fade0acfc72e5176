"""Who may use a node, as it tells its peers."""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.tokens.entry import Entry, format_prefix

_KNOWN, _ANYONE_READS, _ANYONE_POSTS = 1, 2, 4


@dataclass(frozen=True, slots=True)
class NodeAccess:
    """Whether clients without credentials may read and post. Anonymous entries of the table do not count."""

    anyone_reads: bool = True
    anyone_posts: bool = True

    @property
    def is_open(self) -> bool:
        return self.anyone_reads or self.anyone_posts

    @property
    def open_rights(self) -> str:
        """What anyone can do, as words for a sentence."""
        rights = {"post": self.anyone_posts, "read": self.anyone_reads}
        return " and ".join(right for right, is_open in rights.items() if is_open)

    @property
    def bits(self) -> int:
        """The value for `Hello.access`."""
        bits = _KNOWN
        if self.anyone_reads:
            bits |= _ANYONE_READS
        if self.anyone_posts:
            bits |= _ANYONE_POSTS
        return bits

    def undercuts(self, other: NodeAccess) -> bool:
        """Whether this lets anyone do something for which `other` wants credentials."""
        return self.anyone_reads > other.anyone_reads or self.anyone_posts > other.anyone_posts


def anonymous_prefixes(entries: Iterable[Entry], wall_ms: int) -> dict[str, list[str]]:
    """Return by right where the valid anonymous entries allow it, as users write prefixes."""
    valid = [entry for entry in entries if entry.anonymous and entry.is_valid(wall_ms)]
    found = {
        "read": {prefix for entry in valid for prefix in entry.read},
        "post": {prefix for entry in valid for prefix in entry.post},
        "retract": {prefix for entry in valid for prefix in entry.retract},
    }
    shown = {right: sorted(map(format_prefix, prefixes)) for right, prefixes in found.items() if prefixes}
    if any(entry.is_unifiedpush for entry in valid):
        shown["unifiedpush"] = ["up" + "?" * 12]
    return shown


def access_of(bits: int) -> NodeAccess | None:
    """Decode `Hello.access`. Return None if the node has not said."""
    return NodeAccess(bool(bits & _ANYONE_READS), bool(bits & _ANYONE_POSTS)) if bits & _KNOWN else None
