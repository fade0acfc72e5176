"""What users are promised about plans, judged from what clients posted and what feeds showed."""

from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise

from node.admission import is_hidden
from node.apps.alerts.plans.plan import StoredPlan, read_plan
from tests.sim.world import Violation

# A peer "can be reached" if it has run, uncut, for longer than the longest pause between two dials.
REACHED_S = 35.0

# For a record to pass from a peer that got it, but did not take the post itself.
RELAY_S = 2.0

# Until a due plan fires on a node that runs: 60 s after a start, and 2 s for pings.
LATEST_S = 62.0


@dataclass(frozen=True)
class Post:
    """An acknowledged plan, value or cancel. `informed`: its node had seen the name's previous post."""

    rank: int
    host: object
    plan: StoredPlan | None
    informed: bool


class Promises:
    def __init__(self, world):
        self.world = world
        self.posts = defaultdict(list)  # by name, in order of time
        # By the message's id. Two cut-off nodes that replace one plan with the same text can choose one id.
        self.plans = defaultdict(list)
        self.retracted = set()
        self.messages = {}
        self.healed_s = {}  # by pair of addresses: the end of their last cut
        self.fault_s = 0.0  # the last change of the network or of a node

    def posted(self, host, name, rank, plan=None):
        posts, seen = self.posts[name], host.seen.get(name, {})
        if any(post.rank >= rank and post.rank in seen and post.plan for post in posts[-1:]):
            self._check_order(host, name, rank, posts[-1])
        posts.append(Post(rank, host, plan, not posts or (posts[-1].rank in seen and posts[-1].rank < rank)))
        if plan is not None:
            self.plans[plan.id].append(plan)

    def _check_order(self, host, name, rank, previous):
        if not (previous.rank == rank and previous.host is not host):
            raise Violation(f"out of order: {host} ranks a post to {name} before a plan that it had seen")

    def is_false(self, plan):
        """Whether a client replaced it in time."""
        others = (post for post in self.posts[plan.name] if post.plan is not plan)
        return plan.id in self.retracted or any(plan.planned <= post.rank < plan.due_at for post in others)

    # --- at each record -----------------------------------------------------------------------------------

    def stored(self, host, record, *, own):
        if read_plan(record) and not is_hidden(record):
            raise Violation(f"{host} shows a plan")
        if not (plans := self.plans.get(record.id)):
            return
        if record.is_tombstone:
            if not any(map(self.is_false, plans)):
                raise Violation(f"a true alarm is retracted: {host}, {plans}")
            return
        plan = next((plan for plan in plans if plan.due_at == record.time_stamp), plans[0])
        if self.messages.setdefault(plan.id, record).digest != record.digest or plan.id in host.shown:
            raise Violation(f"twice: {host} has a second record for {plan}")
        if (record.raw, record.ends_at(host.ttl_ms)) != (plan.raw, plan.due_at + host.ttl_ms):
            raise Violation(f"not the planned message, or not for one TTL from its time: {record}, {plan}")
        if not own:
            self._check_relayed(host, plan)
            return
        self.world.totals["fired"] += 1
        if host.wall_ms() < plan.due_at:
            raise Violation(f"early: {host} fires {plan}")
        if self.is_false(plan):
            self.world.totals["fired out of reach"] += 1
            for other in self.world.living():
                if self._reaches(host, other) and self._knows_better(other, plan, host):
                    raise Violation(f"false alarm: {host} fires {plan}, but {other} knows better")

    def _check_relayed(self, host, plan):
        ranks = host.seen.get(plan.name, ())
        if any(
            post.plan and post.rank in ranks and plan.planned < post.rank < plan.due_at
            for post in self.posts[plan.name][-1:]
        ):
            raise Violation(f"a false alarm spreads: {host} shows {plan}, but has seen its renewal")

    def _reaches(self, host, other):
        since_s = max(other.running_s, self.healed_s.get(frozenset((host.address, other.address)), 0.0))
        is_cut = not all(self.world.passes(a.address, b.address) for a, b in ((host, other), (other, host)))
        return other is host or not (other.paused or is_cut or self.world.now_s < since_s + REACHED_S)

    def _knows_better(self, other, plan, host):
        by_s = self.world.now_s - (0.0 if other is host else RELAY_S)
        seen = other.seen.get(plan.name, {})
        later = [post for post in self.posts[plan.name] if post.rank > plan.planned]
        return other.tombstones.get(plan.id, by_s + 1) <= by_s or any(
            post.rank in seen
            and (seen[post.rank] <= by_s or (post.host is other and post.rank < plan.due_at))
            for post in later
        )

    # --- now and then -------------------------------------------------------------------------------------

    def check_punctual(self):
        """No node sits on a due plan, once the slowest clock has passed its time."""
        living = self.world.living()
        calm_s = self.world.now_s - self.fault_s
        if calm_s < LATEST_S or not living or any(host.paused for host in living):
            return
        slowest_ms = min(host.wall_ms() for host in living)
        allowed_ms = 2_000 if calm_s > LATEST_S + REACHED_S else LATEST_S * 1000
        for host in living:
            for plan in host.plans.waiting():
                if slowest_ms > plan.due_at + allowed_ms:
                    raise Violation(f"late: {host} has not fired {plan} at {slowest_ms}")

    # --- at the end ---------------------------------------------------------------------------------------

    def check_end(self):
        """Call when all nodes have been linked for a while, all plans are due, and no message has expired."""
        living = self.world.living()
        for plan, *_ in self.plans.values():
            holders = [host for host in living if host.holds(plan)]
            if holders and len(holders) < len(living):
                raise Violation(f"only {', '.join(map(str, holders))} show {plan}")
            self.world.totals["withdrawn"] += plan.id in self.messages and not holders
        for name, posts in self.posts.items():
            last = max(posts, key=lambda post: post.rank)
            if not any(last.rank in host.seen.get(name, ()) for host in living):
                continue  # it ended with the nodes that had it
            if last.plan and not self.is_false(last.plan) and not living[0].holds(last.plan):
                raise Violation(f"lost: {last.plan}")
            for plan in _surely_false(posts, last):
                if living[0].holds(plan):
                    raise Violation(f"a false alarm stays: {plan}")


def _surely_false(posts, last):
    """Yield the plans that were replaced in time, in a series that has not broken since."""
    unbroken = posts[:1]
    for before, post in pairwise(posts):
        in_time = before.plan and post.informed and post.rank < before.plan.due_at
        unbroken = [*unbroken, post] if in_time else [post]
    gap = max((b.rank - a.rank for a, b in pairwise(unbroken)), default=0)
    for post in posts:
        if (plan := post.plan) and post.rank < last.rank and last.plan:
            is_covered = last is posts[-1] and post in unbroken and post.rank + gap < plan.due_at
            if is_covered or last.rank < plan.due_at:
                yield plan
