"""What clients do with plans: schedule, cancel and look up. No I/O and no clock."""

from collections.abc import Callable
from hashlib import sha256
from heapq import merge
from itertools import groupby, islice
from typing import NamedTuple

from msgspec.structs import replace

from node.admission import Admission, PostedRecord, PostResult, Submission
from node.checks.checks import Status
from node.checks.entries import Check
from node.checks.messages import own_attributes, tagged, token_of
from node.checks.schedule import Schedule
from node.inputs.duration import duration_text
from node.plans import order
from node.plans.plan import DELAY_MS_MIN, DELAY_TTLS_MAX, LIFE_MS_MIN, TEXT_BYTES_MAX, Plan
from node.scheduling.scheduler import Scheduler
from node.series.values import Values
from storage import Store
from validator import ID_BYTES_MAX, Outcome, Record, Verdict
from validator.label import CONTROL, join_label, label_error
from validator.manifest import FILE_TYPE
from validator.series import FAILED_TAG, MISSING_TAG, RECOVERED_TAG, is_planned, member, name_of, rank_of

CLAIM_PREFIX = ".later/claim-v1/"

# A delay may be this much too short: the caller computes the due time a moment before it is checked, and
# ntfy's times are whole seconds.
_SLACK_MS = 1_000


class Scheduled(NamedTuple):
    """A stored plan. Acknowledge it to the client only when all `records` are safe.

    The last record holds the plan, or its message if that is sent already. Before it comes the text `back` or
    `failure`, if one was posted. For a repeated failure, that text is the only record. A warning for the
    client is in `Checks.warnings`, under the digest of the last record.
    """

    plan: Plan
    records: tuple[Record, ...]


class Planner:
    """Turns the requests of clients into plans. The scheduler takes over once a plan is stored."""

    def __init__(
        self,
        scheduler: Scheduler,
        store: Store,
        admission: Admission,
        values: Values,
        wall_ms: Callable[[], int],
    ) -> None:
        self.scheduler = scheduler
        self._index = scheduler.index
        self._checks = scheduler.checks
        self._store = store
        self._admission = admission
        self._values = values
        self._wall_ms = wall_ms

    def get(self, name: str) -> Plan | None:
        """Return the plan whose message is still to be sent."""
        if (plan := self._index.get(name)) is not None and plan.raw and not plan.expects:
            return plan
        status = self._checks.status(name, self._wall_ms())
        return self._checks.plan_of(status) if status is not None and status.last_alert is None else None

    def with_message(self, id: str) -> Plan | None:
        """Like `get`, by the id of the future message."""
        return self._index.with_message(id)

    def waiting(self, prefix: str = "") -> list[Plan]:
        """Return the plans whose messages are still to be sent, by name."""
        return [plan for name in self.names(prefix) if (plan := self.get(name))]

    def late_since(self, name: str) -> int | None:
        """Return when the expected report was due, if its alarm was sent and nothing has come since."""
        status = self._checks.status(name, self._wall_ms())
        return status.report.due_at if status is not None and status.last_alert is not None else None

    def names(self, prefix: str = "", after: str = "", count_max: int | None = None) -> list[str]:
        """Return the names that have a check or a message for later, sorted."""
        plans = self._index.under(prefix, after)
        others = (plan.name for plan in plans if (plan.raw or plan.expects) and not self._checks.owns(plan))
        names = groupby(merge(self._checks.names(prefix, after), others))
        return [name for name, _ in islice(names, count_max)]

    def counts(self) -> tuple[int, int]:
        """Return how many names are waiting, and how many are late or have failed."""
        checks = self._checks.under("", "", self._wall_ms())
        return len(self.waiting()), sum(status.state in ("late", "failed") for status in checks)

    def schedule(
        self,
        name: str,
        posted: PostedRecord,
        due_ms: int,
        back: str = "",
        failure: str = "",
        report_id: str | None = None,
        lasting: Schedule | None = None,
    ) -> Scheduled | Submission:
        """Replace the plan of `name`, or return the refusal. With the same ids, a repeat posts nothing twice.

        Args:
            posted: the message. Without an id it gets one, and `series`. With an id it must belong to `name`.
            back: makes the plan a report. Posted first if the report is late, or follows a failure.
            failure: posted first in place of `back`, with the attributes of the message.
            report_id: the id for `back` or `failure`. It must belong to `name`, with the message's `series`.
            lasting: with `back`, defines the check. `due_ms` must follow from it.
        """
        wall_ms = self._wall_ms()
        status = self._checks.status(name, wall_ms)
        verdict = _name_error(name) or _message_error(posted, back)
        if lasting is None or not self._checks.has_room(name):
            verdict = verdict or self._time_error(due_ms, wall_ms)
        elif (status is None or lasting != status.check.schedule) and (error := lasting.error(wall_ms)):
            verdict = verdict or _reject("bad-delay", error)
        if verdict := verdict or self._order_error(name, wall_ms):
            return self._admission.refuse(verdict)
        if repeated := self._repeated(name, posted, report_id, failure, wall_ms):
            return repeated
        planned, first = self._rank(name, wall_ms), None
        attributes = posted.attributes or {}
        is_held = bool(failure and self._checks.pauses.until(name, wall_ms))
        if failure and not is_held:
            first = replace(posted, id=report_id, raw=failure, attributes=tagged(attributes, FAILED_TAG))
        elif back and not failure and self._is_back(name, status, planned):
            bare = {"series": attributes.get("series", ""), "tags": RECOVERED_TAG}
            first = PostedRecord(back, report_id, attributes=bare)
        value = self._admission.dry_run(_as_member(name, first, planned), wall_ms) if first else None
        if isinstance(value, Submission):
            return value
        if back:
            tags = [MISSING_TAG] * (lasting is not None) + [FAILED_TAG] * bool(failure)
            # The tags say whether this report has failed, so the client's own must not.
            own = {name: text for name, text in attributes.items() if name != "tags"} | own_attributes(
                attributes
            )
            posted = replace(posted, attributes=tagged(own, *tags)) if tags else posted
        # The plan ranks after `back`, which would otherwise replace it.
        plan = self._make(name, posted, planned + (value is not None), due_ms, wall_ms, expects=bool(back))
        if isinstance(plan, Submission):
            return plan
        submission = self.scheduler.store(plan, wall_ms)
        if submission.verdict is not None or submission.record is None:
            return submission
        warning = self._follow_up(plan, status, lasting, back, wall_ms) or _HELD * is_held
        self._checks.warn(submission.record, warning)
        return self._after(Scheduled(plan, (submission.record,)), value, bool(failure), wall_ms)

    def report(self, name: str, check: Check, failure: str = "", run: str = "") -> Scheduled | Submission:
        """Report under a definition. A failure that is repeated with the same `run` is posted once."""
        id, series = member(name, token_of(run, name, failure))
        posted = PostedRecord(check.raw, attributes=check.attributes | {"series": series})
        due_ms, report_id = check.schedule.due_ms(self._wall_ms()), id if run and failure else None
        return self.schedule(name, posted, due_ms, check.back, failure, report_id, check.schedule)

    def _follow_up(
        self, plan: Plan, before: Status | None, lasting: Schedule | None, back: str, wall_ms: int
    ) -> str:
        """Define or end the check of a plan that was stored. Return the warning for the client, if any."""
        if lasting is not None:
            check = Check(lasting, plan.raw, back, own_attributes(plan.attributes))
            return self._checks.define(plan, check, wall_ms)
        if before is None or plan.expects:
            return ""
        warning = self._checks.interrupt(before, "a message for later has replaced its alarm", wall_ms)
        self.scheduler.on_change()
        return warning

    def _after(
        self, scheduled: Scheduled, value: Record | None, is_failure: bool, wall_ms: int
    ) -> Scheduled | Submission:
        """Store `back` or the failure after the plan, so that a refused report never announces a recovery.

        If the store has no room for `back`, the alarm stays the newest value, and the next report posts it.
        """
        if value is None:
            return scheduled
        said = self._admission.store_own(
            value.id, value.raw, value.label, scheduled.plan.planned - 1, wall_ms
        )
        if said.verdict is None and said.record is not None:
            return scheduled._replace(records=(said.record, *scheduled.records))
        return said if is_failure else scheduled  # the sender must learn that nobody was told

    def end_check(self, name: str) -> list[str]:
        """End the check of this name, if any, and return the keys that were written. Then call `cancel`."""
        wall_ms = self._wall_ms()
        if (status := self._checks.status(name, wall_ms)) is None or self._admission.clock_error(wall_ms):
            return []
        if status.fault and self._index.get(name) is not None:  # no cancel could outrank that plan
            self.scheduler.forget(name)
        return self._checks.end(name, wall_ms)

    def cancel(self, name: str) -> Submission | None:
        """Store an empty plan, even if no plan is known: one may be on its way.

        Returns:
            None if no plan is known and none could follow: the nodes cannot sign, as under
            `--validator ed25519`, or the name's last value is too far ahead of the clock.
        """
        wall_ms, previous = self._wall_ms(), self._index.get(name)
        if _name_error(name):
            return None
        if refusal := self._admission.write_error(wall_ms):
            return refusal
        if verdict := self._order_error(name, wall_ms):
            submission = self._admission.refuse(verdict)
        else:
            submission = self.scheduler.store(
                order.replaced(name, previous, self._rank(name, wall_ms)), wall_ms
            )
        is_needless = submission.result is PostResult.REFUSED and not (previous and previous.id)
        return None if is_needless else submission

    def claim(self, message: Record, task: str) -> bool:
        """Return whether this node is the first, as far as it knows, to do `task` for a plan's message.

        The result is False if the message has been retracted. It is True if the claim cannot be stored,
        because a task that is done twice is better than one that is never done.
        """
        wall_ms = self._wall_ms()
        if self._store.by_digest(message.digest, wall_ms) is None:
            return False
        id = CLAIM_PREFIX + sha256(message.digest + task.encode()).hexdigest()[:32]
        claimed = self._admission.store_own(id, "claimed", "", message.time_stamp, wall_ms)
        return claimed.result is not PostResult.EXISTS

    def _repeated(
        self, name: str, posted: PostedRecord, report_id: str | None, failure: str, wall_ms: int
    ) -> Scheduled | Submission | None:
        """Return the result for a request that a client repeats, or None if it is to be carried out.

        A request is a repeat if the store has its message or its failure under the same id. Another record
        under that id is a conflict. A report of success is not looked up, because to repeat it only renews
        the plan once more.
        """
        id, raw = (report_id, failure) if failure else (posted.id, posted.raw)
        if id is None or (held := self._store.get(id, wall_ms)) is None:
            return None
        if (held.raw, name_of(held), is_planned(held)) != (raw, name, not failure):
            return self._admission.refuse(_ID_TAKEN)
        if not failure:
            planned = rank_of(held)[0]
            return Scheduled(Plan(name, planned, planned, 0, held.time_stamp, id, raw, held.label), (held,))
        plan = self.get(name)  # the failure may have arrived without its plan
        return Scheduled(plan, (held,)) if plan and plan.expects and plan.planned > held.time_stamp else None

    def _make(
        self, name: str, posted: PostedRecord, planned: int, due_ms: int, wall_ms: int, *, expects: bool
    ) -> Plan | Submission:
        message = self._admission.dry_run(_as_member(name, posted, planned), wall_ms)
        if isinstance(message, Submission):
            if message.verdict is not None and message.verdict.code == "unsigned":
                return replace(message, verdict=_UNSIGNED)
            return message
        attributes = message.attributes | {"planned": str(planned)}
        label = join_label(attributes)
        life_ms = message.ends_at(self.scheduler.lifetimes.ttl_ms) - message.time_stamp
        if verdict := self._id_error(name, message, wall_ms) or _label_error(label) or _ttl_error(life_ms):
            return self._admission.refuse(verdict)
        previous = (expects and self._checks.last_plan(name, wall_ms)) or self._index.get(name)
        since, gap = order.continuity(previous, planned)
        return Plan(name, planned, since, gap, due_ms, message.id, message.raw, label, expects)

    def _rank(self, name: str, wall_ms: int) -> int:
        """Return `planned` for a new plan: now, or just after the name's last post if that is later."""
        return max(wall_ms, self._admission.series_order.newest_ms(name) + 1)

    def _is_back(self, name: str, status: Status | None, planned: int) -> bool:
        """Whether a report at `planned` ends an outage: it is late, or follows a failure or an alarm."""
        if status is not None and (status.state == "late" or self._checks.was_told(status, planned)):
            return True
        previous, newest = self._index.get(name), self._values.newest(name)
        if previous is not None and not previous.expects and previous.id and previous.due_at <= planned:
            return True
        return newest is not None and is_planned(newest)

    def _time_error(self, due_ms: int, wall_ms: int) -> Verdict | None:
        delay_ms, most_ms = due_ms - wall_ms, self.scheduler.lifetimes.delay_ms_max
        allowed = f"choose a time from {DELAY_MS_MIN // 1000}s to {duration_text(most_ms)} ahead"
        if delay_ms < -_SLACK_MS:
            return _reject("bad-delay", f"the time is {duration_text(-delay_ms)} in the past; {allowed}")
        if delay_ms < DELAY_MS_MIN - _SLACK_MS:
            return _reject(
                "bad-delay", f"the time is too near, only {duration_text(delay_ms)} ahead; {allowed}"
            )
        if delay_ms > most_ms:
            limit = f"{DELAY_TTLS_MAX} times --ttl"
            return _reject(
                "bad-delay", f"the time is too far, {duration_text(delay_ms)} ahead; {allowed} ({limit})"
            )
        return None

    def _order_error(self, name: str, wall_ms: int) -> Verdict | None:
        if self._admission.series_order.can_follow(name, wall_ms):
            return None
        reason = f"the last post to {name} is stamped over a minute ahead of this node's clock"
        return Verdict(Outcome.IGNORE, "wrong-clock", f"{reason}; set the clocks, or use another name")

    def _id_error(self, name: str, message: Record, wall_ms: int) -> Verdict | None:
        if name_of(message) != name:
            return _reject("bad-attribute", f"the id and the attribute series do not make the name {name}")
        if self._store.get(message.id, wall_ms) is not None:
            return _ID_TAKEN
        return None


def _as_member(name: str, posted: PostedRecord, planned: int) -> PostedRecord:
    if posted.id is not None:
        return posted
    id, series = member(name, token_of(planned, name, posted.raw))
    return replace(posted, id=id, attributes={**(posted.attributes or {}), "series": series})


def _name_error(name: str) -> Verdict | None:
    fits = 0 < len(name.encode(errors="replace")) <= ID_BYTES_MAX
    if fits and not CONTROL.search(name) and name.encode(errors="replace").decode() == name:
        return None
    return _reject("bad-id", f"a name has 1 to {ID_BYTES_MAX} bytes of UTF-8, and no control characters")


def _message_error(posted: PostedRecord, back: str) -> Verdict | None:
    for what, text in (("the text", posted.raw), ("back", back)):
        if (size := len(text.encode(errors="replace"))) > TEXT_BYTES_MAX:
            most = f"a message for later may have at most {TEXT_BYTES_MAX}"
            return _reject("too-large", f"{what} is too long: it has {size} bytes, and {most}")
    if (posted.attributes or {}).get("type") == FILE_TYPE:
        return _reject("bad-attribute", "a file cannot be sent later; send it now, or plan a link to it")
    if posted.signature is not None:
        return _reject("unsigned", "nodes sign a message for later when it is due; send no signature")
    return None


def _label_error(label: str) -> Verdict | None:
    error = label_error(label)
    return _reject("bad-attribute", f"{error}, with `planned`, which the node adds") if error else None


def _ttl_error(life_ms: int) -> Verdict | None:
    if life_ms >= LIFE_MS_MIN:
        return None
    need = f"a message for later needs a TTL of at least {duration_text(LIFE_MS_MIN)}, because clocks differ"
    return _reject(
        "bad-ttl", f"{need}, and this one has {duration_text(life_ms)}; raise its ttl, or the nodes' --ttl"
    )


def _reject(code: str, reason: str) -> Verdict:
    return Verdict(Outcome.REJECT, code, reason)


_HELD = "the check is paused, so the failure was noted but not posted"

_ID_TAKEN = Verdict(Outcome.IGNORE, "id-conflict", "a record already has this id; use another id")

_UNSIGNED = _reject(
    "unsigned",
    "a message for later is signed by the nodes, which cannot sign with --validator ed25519; "
    "post it when it is due, or use --validator hmac-sha256",
)
