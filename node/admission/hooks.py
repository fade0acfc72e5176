"""How an application takes part in admission. To learn only that a record was stored, listen to the bus."""

from collections.abc import Sequence

from eventbus import RecordStored
from eventbus.guard import Guard
from validator import Record, Verdict


class AdmissionHooks:
    """Override the hooks that you need, and pass the object to `Admission.add_hooks`.

    Hooks run inside admission, in the order in which they were added, so they must be quick.
    `GuardedHooks` says what follows if a hook raises an exception.
    """

    def filter_incoming(self, records: list[Record], wall_ms: int) -> list[Record]:
        """Return which of a peer's valid new records to store. Called before any of them is stored."""
        return records

    def newest_ms(self, name: str) -> int:
        """Return the time of the newest known record of a series, or 0. A post to it is stamped later."""
        return 0

    def current_ms(self, name: str) -> int:
        """Return the time that a value must pass to become current and stay so, or 0.

        It is asked only if a `newest_ms` is far ahead. That also counts what no value competes with.
        """
        return 0

    def alarm_part(self, record: Record) -> str | None:
        """Return which part of a full store's room for alarms a record from a node may use, if any."""
        return None

    def prepare_version(self, loser: Record, version: Record) -> bool:
        """Called before a file that has lost its id is stored as a version. Return False to postpone that."""
        return True

    def protects(self, id: str, wall_ms: int) -> Verdict | None:
        """Return why this id, which has no record yet, cannot be retracted. A peer's tombstone is taken."""
        return None

    def on_posted(self, posts: Sequence[RecordStored], wall_ms: int) -> None:
        """Called with new posts. On the bus, they look like the records that a node makes itself."""

    def on_retracted(self, record: Record) -> None:
        """Called with a record that a tombstone has replaced, before the event, which has only its digest."""

    def on_no_room(self, record: Record, wall_ms: int) -> None:
        """Called for each valid record with attributes that is refused for want of room, or of a stamp."""


class HookFailed(Exception):
    """A hook has raised an exception, and the request cannot be served without its answer."""

    def __init__(self, part: str) -> None:
        super().__init__(f"this node has an internal error in its {part}")


class GuardedHooks:
    """Calls the hooks of all applications, and counts each exception as a failure of the hook's part.

    After an exception, admission goes on in the way that loses no record and reports no false success.
    """

    def __init__(self, guard: Guard) -> None:
        self._guard = guard
        self._hooks: list[tuple[AdmissionHooks, str]] = []

    def add(self, hooks: AdmissionHooks, part: str) -> None:
        self._hooks.append((hooks, part))

    def filter_incoming(self, records: list[Record], wall_ms: int) -> list[Record]:
        """Return the records that pass all filters. A filter that fails passes all, so gossip goes on."""
        for hooks, part in self._hooks:
            try:
                records = hooks.filter_incoming(records, wall_ms)
            except Exception as error:
                self._guard.note_failure(part, error)
        return records

    def newest_times_ms(self, name: str) -> list[int]:
        """Return each application's `newest_ms`.

        Raises HookFailed, because a value with too early a time stamp would be stored but never be current.
        """
        times_ms = []
        for hooks, part in self._hooks:
            try:
                times_ms.append(hooks.newest_ms(name))
            except Exception as error:
                self._guard.note_failure(part, error)
                raise HookFailed(part) from error
        return times_ms

    def current_ms(self, name: str) -> int:
        """Return the latest `current_ms` of all applications. Raises HookFailed, like `newest_times_ms`."""
        time_ms = 0
        for hooks, part in self._hooks:
            try:
                time_ms = max(time_ms, hooks.current_ms(name))
            except Exception as error:
                self._guard.note_failure(part, error)
                raise HookFailed(part) from error
        return time_ms

    def alarm_part(self, record: Record) -> str | None:
        """Return the first part of the room for alarms that a hook grants. A hook that fails grants none."""
        for hooks, part in self._hooks:
            try:
                if granted := hooks.alarm_part(record):
                    return granted
            except Exception as error:
                self._guard.note_failure(part, error)
        return None

    def prepare_version(self, loser: Record, version: Record) -> bool:
        """Return whether all applications are prepared. If a hook fails, the file keeps its id for now."""
        for hooks, part in self._hooks:
            try:
                if not hooks.prepare_version(loser, version):
                    return False
            except Exception as error:
                self._guard.note_failure(part, error)
                return False
        return True

    def protects(self, id: str, wall_ms: int) -> Verdict | None:
        """Return the first refusal. A hook that fails refuses nothing, so a secret stays retractable."""
        for hooks, part in self._hooks:
            try:
                if (verdict := hooks.protects(id, wall_ms)) is not None:
                    return verdict
            except Exception as error:
                self._guard.note_failure(part, error)
        return None

    def on_posted(self, posts: Sequence[RecordStored], wall_ms: int) -> None:
        """Tell all applications. The posts are already stored, so they count even if a hook fails."""
        for hooks, part in self._hooks:
            try:
                hooks.on_posted(posts, wall_ms)
            except Exception as error:
                self._guard.note_failure(part, error)

    def on_retracted(self, record: Record) -> None:
        """Tell all applications. The tombstone is already stored, so it counts even if a hook fails."""
        for hooks, part in self._hooks:
            try:
                hooks.on_retracted(record)
            except Exception as error:
                self._guard.note_failure(part, error)

    def on_no_room(self, record: Record, wall_ms: int) -> HookFailed | None:
        """Tell all applications, and return the failure if one of them may have missed the record."""
        failure = None
        for hooks, part in self._hooks:
            try:
                hooks.on_no_room(record, wall_ms)
            except Exception as error:
                self._guard.note_failure(part, error)
                failure = HookFailed(part)
        return failure
