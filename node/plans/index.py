"""The newest plan of each name, and the timers for them. A renewal costs the same however many there are."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from heapq import heappop, heappush

from msgspec.structs import replace

from node.plans.plan import Plan


def size_of(plan: Plan) -> int:
    """Return the size in characters. That is near the bytes that the store counts, and needs no encoding."""
    return len(plan.name) + len(plan.id) + len(plan.raw) + len(plan.label)


def names_under(names: list[str], prefix: str, after: str) -> Iterator[str]:
    """Yield those of the sorted names that begin with `prefix` and sort after `after`."""
    start = max(bisect_left(names, prefix), bisect_right(names, after))
    end = bisect_right(names, prefix, key=lambda name: name[: len(prefix)])
    return map(names.__getitem__, range(start, end))


class Timers:
    """One time for each name. A timer that moves later keeps its place in the heap until that comes up."""

    def __init__(self) -> None:
        self._times: dict[str, int] = {}
        self._queued: dict[str, int] = {}
        self._heap: list[tuple[int, str]] = []

    def __len__(self) -> int:
        return len(self._times)

    def set(self, name: str, at_ms: int) -> None:
        self._times[name] = at_ms
        if at_ms < self._queued.get(name, at_ms + 1):
            self._queued[name] = at_ms
            heappush(self._heap, (at_ms, name))

    def clear(self, name: str) -> None:
        self._times.pop(name, None)

    def first(self) -> tuple[int, str] | None:
        """Return the earliest time and its name. Outdated entries of the heap are dropped or moved here."""
        while self._heap:
            at_ms, name = self._heap[0]
            if self._times.get(name) == at_ms:
                return at_ms, name
            heappop(self._heap)
            if self._queued.get(name) == at_ms:
                del self._queued[name]
                if name in self._times:
                    self.set(name, self._times[name])
        return None


class PlanIndex:
    """The newest plan of each name.

    The index is independent of the store, so it also holds plans that have expired there or did not fit.

    Attributes:
        size: the sum of `size_of`.
        version: rises with each change.
        due: when each plan with a message is due.
        copies: when to store the next copy of each plan.
    """

    def __init__(self) -> None:
        self._plans: dict[str, Plan] = {}
        self._earlier: dict[str, Plan] = {}
        self._by_id: dict[str, Plan] = {}
        self._names: list[str] = []  # sorted
        self.size = 0
        self.version = 0
        self.due = Timers()
        self.copies = Timers()

    def __len__(self) -> int:
        return len(self._plans)

    def get(self, name: str) -> Plan | None:
        return self._plans.get(name)

    def evidence(self, name: str) -> list[Plan]:
        """Return the plans that can disprove an alarm of this name.

        The newest plan sums up the posts only from its `since` on. So the last plan from before that time is
        returned too: it can disprove the alarms of the run of reports before.
        """
        return [plan for plans in (self._plans, self._earlier) if (plan := plans.get(name)) is not None]

    def with_message(self, id: str) -> Plan | None:
        """Return the plan whose message is still to be sent under this id."""
        return self._by_id.get(id)

    def under(self, prefix: str, after: str = "") -> Iterator[Plan]:
        return map(self._plans.__getitem__, names_under(self._names, prefix, after))

    def put(self, plan: Plan, copy_ms: int) -> None:
        if (old := self._plans.get(plan.name)) is None:
            insort(self._names, plan.name)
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
        del self._names[bisect_left(self._names, name)]

    def _release(self, plan: Plan) -> None:
        self.size -= size_of(plan)
        self.due.clear(plan.name)
        if self._by_id.get(plan.id) is plan:
            del self._by_id[plan.id]
