"""Decide which posts `Unsent` watches, and say what it has found. No I/O and no clock."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from cluster.engine.unsent import Unsent, UnsentNote
from cluster.registry.machines import Machines
from eventbus import RecordStored
from node.admission import is_hidden
from node.admission.hooks import AdmissionHooks
from storage import Store

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The end of the year 9999, beyond which Python has no dates.
_DATE_MS_MAX = 253_402_300_799_000


class UnsentPosts(AdmissionHooks):
    """The hooks of a member with a disk. `note` is what its last run has saved."""

    def __init__(self, unsent: Unsent, machines: Machines, store: Store, note: UnsentNote) -> None:
        self._unsent = unsent
        self._machines = machines
        held = store.window(b"", b"\xff")
        newest_ms = 0
        if count := len(held):
            newest_ms = int.from_bytes(held.keys(count - 1, count)[0][:8])
        self._unsent.restore(note, newest_ms)

    def on_posted(self, posts: Sequence[RecordStored], wall_ms: int) -> None:
        if not self._machines.has_others:
            return
        records = (post.record for post in posts)
        # Whoever sets a shorter TTL does not want the record to arrive late.
        stamps = [record.time_stamp for record in records if not (record.cut_ms or is_hidden(record))]
        if stamps:
            self._unsent.update(wall_ms)
            self._unsent.posted(min(stamps), max(stamps))


def describe_loss(lost_ms: int) -> str:
    """Return the words that follow the node's name."""
    since = _EPOCH + timedelta(milliseconds=min(lost_ms, _DATE_MS_MAX))
    return (
        f"was cut off, and posts that it took from {since:%Y-%m-%d %H:%M} UTC on (by its clock)"
        " may have expired before another node had them"
    )


def loss_fix(name: str) -> str:
    return f"post the missing ones again, then run on {name}: dayfly doctor --dismiss-damage"
