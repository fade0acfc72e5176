"""The newest plan of each name, and the timers for them. A renewal costs the same however many there are."""

from collections.abc import Iterator

from msgspec.structs import replace

from node.apps.alerts.plans.plan import StoredPlan
from node.apps.alerts.plans.timers import Timers
from node.names.sorted_names import SortedNames


def size_of(plan: StoredPlan) -> int:
    """Return the size in characters. That is near the bytes that the store counts, and needs no encoding."""
    return len(plan.name) + len(plan.id) + len(plan.raw) + len(plan.label)


class PlanIndex:
    """The newest plan of each name.

    The index is independent of the store, so it also holds plans that have expired there or did not fit.

    Attributes:
        size: the sum of `size_of`.
        version: rises with each change.
        due: when each plan with a message is due. A newer plan moves the timer, and so does a full store.
        copies: when to store the next copy of each plan, or to forget it. Each copy moves the timer.
    """

    def __init__(self) -> None:
        self._plans: dict[str, StoredPlan] = {}
        self._earlier: dict[str, StoredPlan] = {}
        self._by_id: dict[str, StoredPlan] = {}
        self._names = SortedNames()
        self.size = 0
        self.version = 0
        self.due = Timers()
        self.copies = Timers()

    def __len__(self) -> int:
        return len(self._plans)

    def get(self, name: str) -> StoredPlan | None:
        return self._plans.get(name)

    def evidence(self, name: str) -> list[StoredPlan]:
        """Return the plans that can disprove an alarm of this name.

        The newest plan sums up the posts only from its `since` on. So the last plan from before that time is
        returned too: it can disprove the alarms of the run of reports before.
        """
        return [plans[name] for plans in (self._plans, self._earlier) if name in plans]

    def with_message(self, id: str) -> StoredPlan | None:
        """Return the plan whose message is still to be sent under this id."""
        return self._by_id.get(id)

    def under(self, prefix: str, after: str = "") -> Iterator[StoredPlan]:
        return map(self._plans.__getitem__, self._names.under(prefix, after))

    def put(self, plan: StoredPlan, copy_ms: int) -> None:
        """Make this the plan of its name, whose next copy is due at `copy_ms`."""
        old = self._plans.get(plan.name)
        if old is None:
            self._names.add(plan.name)
        else:
            self._release(old)
            if old.planned < plan.since:
                self._earlier[plan.name] = replace(old, due_at=0, raw="", label="")
        self._plans[plan.name] = plan
        self.size += size_of(plan)
        self.version += 1
        self.copies.set(plan.name, copy_ms)
        if plan.raw:
            self._by_id[plan.id] = plan
            self.due.set(plan.name, plan.due_at)

    def drop(self, name: str) -> None:
        self._release(self._plans.pop(name))
        self.version += 1
        self._earlier.pop(name, None)
        self.copies.clear(name)
        self._names.discard(name)

    def _release(self, plan: StoredPlan) -> None:
        self.size -= size_of(plan)
        self.due.clear(plan.name)
        if self._by_id.get(plan.id) is plan:
            del self._by_id[plan.id]
