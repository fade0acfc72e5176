"""The starts of runs, from which the node that takes a ping computes the run time.

A start is a hidden record, so that the end may reach another node. It is no report, sets no timer, and
changes no entry. A start is stored in one of two ways:

- *Named*, if the run has an id. The record's id follows from that, so the end can look it up.
- *Unnamed*, if the run has no id, or one that was used before: the store keeps the first record under an id.
  Of these, only the newest of each check counts.
"""

from typing import Final

from node.admission import Admission
from node.checks.messages import token_of
from node.checks.state import Status
from node.plans.plan import Lifetimes
from storage import Store
from validator import TTL_S_MIN, Record
from validator.label import join_label
from validator.series import START_PREFIX
from validator.stored_time import is_from_the_future

_UNNAMED_PREFIX: Final = f"{START_PREFIX}unnamed/"


class Starts:
    """Stores the starts of all checks, and finds the one that belongs to the end of a run."""

    def __init__(self, store: Store, admission: Admission, ttl_ms: int) -> None:
        self._store = store
        self._admission = admission
        self._lifetimes = Lifetimes(ttl_ms)
        # By the name of the check, its newest start under `_UNNAMED_PREFIX`.
        self._newest: dict[str, Record] = {}

    def add(self, status: Status, run_id: str, at_ms: int, wall_ms: int) -> None:
        """Store a start. Its text is the check's name.

        It lives for two periods, but at least as long as a plan, so that frequent jobs do not fill the store.
        """
        name = status.name
        id = _named_id(name, run_id)
        if not run_id or self._admission.holds(id, wall_ms):
            id = _unnamed_id(name, run_id, at_ms)
        period_ms = status.check.schedule.due_ms(wall_ms) - wall_ms
        life_ms = min(max(2 * period_ms, self._lifetimes.first_ms), self._lifetimes.ttl_ms)
        label = join_label({"ttl": str(max(life_ms // 1000, TTL_S_MIN))})
        self._admission.store_own(id, name, label, at_ms, wall_ms)

    def note(self, record: Record) -> None:
        """Note a start from this node, a peer or the journal."""
        if record.id.startswith(_UNNAMED_PREFIX):
            held = self._newest.get(record.raw)
            if held is None or held.time_stamp < record.time_stamp:
                self._newest[record.raw] = record

    def discard(self, name: str) -> None:
        self._newest.pop(name, None)

    def took_ms(self, status: Status, run_id: str, wall_ms: int) -> int | None:
        """Return the time since the start of the run that ends now, or None if it has no start."""
        start = self._newest_pending(status, wall_ms)
        if run_id and (start is None or start.id != _unnamed_id(status.name, run_id, start.time_stamp)):
            start = self._store.get(_named_id(status.name, run_id), wall_ms) or start
        if start is None:
            return None
        if is_from_the_future(start.time_stamp, wall_ms):
            self.discard(status.name)
            return None
        return max(wall_ms - start.time_stamp, 0)

    def _newest_pending(self, status: Status, wall_ms: int) -> Record | None:
        """Return the newest start, unless it has expired or belongs to a run that has reported."""
        start = self._newest.get(status.name)
        if start is None or start.time_stamp <= status.report.planned:
            return None
        return start if wall_ms < start.ends_at(self._lifetimes.ttl_ms) else None


def _unnamed_id(name: str, run_id: str, at_ms: int) -> str:
    return _UNNAMED_PREFIX + token_of(at_ms, name, run_id)


def _named_id(name: str, run_id: str) -> str:
    return START_PREFIX + token_of(run_id, name)
