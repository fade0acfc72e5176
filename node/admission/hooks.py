"""How an application takes part in admission. To learn only that a record was stored, listen to the bus."""

from validator import Record


class AdmissionHooks:
    """Override the hooks that you need, and pass the object to `Admission.add_hooks`.

    Hooks run inside admission, in the order in which they were added, so they must be quick. Unlike a
    listener of the bus, a hook is not guarded: its exception reaches the caller of admission.
    """

    def filter_incoming(self, records: list[Record], wall_ms: int) -> list[Record]:
        """Return which of a peer's valid new records to store. Called before any of them is stored."""
        return records

    def newest_ms(self, name: str) -> int:
        """Return the time of the newest known record of a series, or 0. A post to it is stamped later."""
        return 0

    def alarm_part(self, record: Record) -> str | None:
        """Return which part of a full store's room for alarms a record from a node may use, if any."""
        return None

    def prepare_version(self, loser: Record, version: Record) -> bool:
        """Called before a file that has lost its id is stored as a version. Return False to postpone that."""
        return True

    def on_retracted(self, record: Record) -> None:
        """Called with a record that a tombstone has replaced, before the event, which has only its digest."""

    def on_no_room(self, record: Record, wall_ms: int) -> None:
        """Called for each valid record with attributes that a full store has refused."""
